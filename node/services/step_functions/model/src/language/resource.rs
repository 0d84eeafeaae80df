//! The `Resource` field of a Task state.

const MAX_RESOURCE_BYTES: usize = 256;

/// The target of a Task state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The ARN of a Lambda function, possibly with a qualifier.
    Function(String),
    /// The ARN of an activity.
    Activity(String),
    /// `arn:aws:states:::[aws-sdk:]SERVICE:ACTION[.PATTERN]`.
    Integration(Integration),
}

/// A call of another service's API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Integration {
    /// For example `dynamodb`.
    pub service: String,
    /// For example `getItem`.
    pub action: String,
    /// Whether the ARN has the `aws-sdk:` prefix.
    pub is_sdk: bool,
    /// The event that ends the task.
    pub pattern: Pattern,
}

/// A service integration pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// The task ends with the call's response.
    RequestResponse,
    /// `.sync`: the task ends with the job that the call starts.
    Sync,
    /// `.sync:2`: like `Sync`, but a child's input and output are JSON instead of strings.
    Sync2,
    /// `.waitForTaskToken`: the task ends with SendTaskSuccess or SendTaskFailure.
    WaitForTaskToken,
}

impl Pattern {
    /// Returns the end of the resource's ARN, for example `.sync`.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::RequestResponse => "",
            Self::Sync => ".sync",
            Self::Sync2 => ".sync:2",
            Self::WaitForTaskToken => ".waitForTaskToken",
        }
    }
}

impl Resource {
    /// Parses an ARN. It does not check that the target exists or is supported.
    pub fn parse(arn: &str) -> Result<Self, String> {
        if arn.len() > MAX_RESOURCE_BYTES {
            return Err(format!("A resource ARN has at most {MAX_RESOURCE_BYTES} characters"));
        }
        let has_name = |rest: &str, prefix| rest.strip_prefix(prefix).is_some_and(|name: &str| !name.is_empty());
        let resource = match arn.splitn(6, ':').collect::<Vec<_>>()[..] {
            ["arn", _, "lambda", _, _, rest] if has_name(rest, "function:") => Some(Self::Function(arn.into())),
            ["arn", _, "states", _, _, rest] if has_name(rest, "activity:") => Some(Self::Activity(arn.into())),
            ["arn", _, "states", "", "", rest] => Integration::parse(rest).map(Self::Integration),
            _ => None,
        };
        resource.ok_or_else(|| format!("'{arn}' is not the ARN of a function, an activity or a service integration"))
    }

    /// Returns the integration pattern, which is `RequestResponse` for a function or an activity.
    pub fn pattern(&self) -> Pattern {
        match self {
            Self::Integration(integration) => integration.pattern,
            Self::Function(_) | Self::Activity(_) => Pattern::RequestResponse,
        }
    }

    /// Returns whether the task's result is the response to its call. Any other task has a token.
    pub fn is_request_response(&self) -> bool {
        !matches!(self, Self::Activity(_)) && self.pattern() == Pattern::RequestResponse
    }
}

impl Integration {
    fn parse(text: &str) -> Option<Self> {
        let (is_sdk, text) = text.strip_prefix("aws-sdk:").map_or((false, text), |rest| (true, rest));
        let patterns = [Pattern::Sync, Pattern::Sync2, Pattern::WaitForTaskToken, Pattern::RequestResponse];
        let (pattern, text) = patterns.into_iter().find_map(|it| Some((it, text.strip_suffix(it.suffix())?)))?;
        let (service, action) = text.split_once(':')?;
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
        (is_name(service) && is_name(action)).then(|| Self {
            service: service.into(),
            action: action.into(),
            is_sdk,
            pattern,
        })
    }

    /// Returns the `resourceType` and the `resource` of history events, for example `lambda` and `invoke`.
    pub(crate) fn history_names(&self) -> (String, String) {
        let prefix = if self.is_sdk { "aws-sdk:" } else { "" };
        (format!("{prefix}{}", self.service), format!("{}{}", self.action, self.pattern.suffix()))
    }
}
