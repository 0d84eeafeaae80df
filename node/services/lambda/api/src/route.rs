//! Maps an HTTP method and path to a Lambda operation. Each family of operations has its own API version date in the
//! path.

/// A supported operation of the Lambda API.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Operation {
    /// Creates a function.
    CreateFunction,
    /// Returns a function's configuration, tags and code download URL.
    GetFunction,
    /// Returns the configuration of a function version.
    GetFunctionConfiguration,
    /// Lists the functions.
    ListFunctions,
    /// Replaces the code of `$LATEST`.
    UpdateFunctionCode,
    /// Changes the configuration of `$LATEST`.
    UpdateFunctionConfiguration,
    /// Deletes a function or one of its versions.
    DeleteFunction,
    /// Invokes a function, synchronously or asynchronously.
    Invoke,
    /// Invokes a function asynchronously.
    InvokeAsync,
    /// Publishes `$LATEST` as a numbered version.
    PublishVersion,
    /// Lists the versions of a function.
    ListVersionsByFunction,
    /// Creates an alias for a version.
    CreateAlias,
    /// Describes an alias.
    GetAlias,
    /// Changes an alias.
    UpdateAlias,
    /// Deletes an alias.
    DeleteAlias,
    /// Lists the aliases of a function.
    ListAliases,
    /// Sets a function's reserved concurrency.
    PutFunctionConcurrency,
    /// Returns a function's reserved concurrency.
    GetFunctionConcurrency,
    /// Removes a function's reserved concurrency.
    DeleteFunctionConcurrency,
    /// Adds a statement to a function's policy.
    AddPermission,
    /// Removes a statement from a function's policy.
    RemovePermission,
    /// Returns a function's policy.
    GetPolicy,
    /// Adds tags to a function.
    TagResource,
    /// Removes tags from a function.
    UntagResource,
    /// Returns a function's tags.
    ListTags,
    /// Returns a function's code signing configuration.
    GetFunctionCodeSigningConfig,
    /// Returns the account's limits and usage.
    GetAccountSettings,
    /// Replaces the settings for asynchronous invocation.
    PutFunctionEventInvokeConfig,
    /// Changes some of the settings for asynchronous invocation.
    UpdateFunctionEventInvokeConfig,
    /// Returns the settings for asynchronous invocation.
    GetFunctionEventInvokeConfig,
    /// Deletes the settings for asynchronous invocation.
    DeleteFunctionEventInvokeConfig,
    /// Lists a function's settings for asynchronous invocation.
    ListFunctionEventInvokeConfigs,
    /// Sets whether a function may run in a recursive loop.
    PutFunctionRecursionConfig,
    /// Returns whether a function may run in a recursive loop.
    GetFunctionRecursionConfig,
    /// Sets a function's runtime update mode.
    PutRuntimeManagementConfig,
    /// Returns a function's runtime update mode.
    GetRuntimeManagementConfig,
    /// Connects a table's stream to a function.
    CreateEventSourceMapping,
    /// Describes an event source mapping.
    GetEventSourceMapping,
    /// Lists the event source mappings.
    ListEventSourceMappings,
    /// Changes an event source mapping.
    UpdateEventSourceMapping,
    /// Deletes an event source mapping.
    DeleteEventSourceMapping,
}

/// The HTTP method and path pattern of each operation. A segment in braces is a path parameter.
const ROUTES: &[(&str, &str, Operation)] = &[
    ("POST", "/2015-03-31/functions", Operation::CreateFunction),
    ("GET", "/2015-03-31/functions", Operation::ListFunctions),
    ("GET", "/2015-03-31/functions/{FunctionName}", Operation::GetFunction),
    ("DELETE", "/2015-03-31/functions/{FunctionName}", Operation::DeleteFunction),
    ("GET", "/2015-03-31/functions/{FunctionName}/configuration", Operation::GetFunctionConfiguration),
    ("PUT", "/2015-03-31/functions/{FunctionName}/configuration", Operation::UpdateFunctionConfiguration),
    ("PUT", "/2015-03-31/functions/{FunctionName}/code", Operation::UpdateFunctionCode),
    ("POST", "/2015-03-31/functions/{FunctionName}/invocations", Operation::Invoke),
    ("POST", "/2014-11-13/functions/{FunctionName}/invoke-async", Operation::InvokeAsync),
    ("POST", "/2015-03-31/functions/{FunctionName}/versions", Operation::PublishVersion),
    ("GET", "/2015-03-31/functions/{FunctionName}/versions", Operation::ListVersionsByFunction),
    ("POST", "/2015-03-31/functions/{FunctionName}/aliases", Operation::CreateAlias),
    ("GET", "/2015-03-31/functions/{FunctionName}/aliases", Operation::ListAliases),
    ("GET", "/2015-03-31/functions/{FunctionName}/aliases/{Name}", Operation::GetAlias),
    ("PUT", "/2015-03-31/functions/{FunctionName}/aliases/{Name}", Operation::UpdateAlias),
    ("DELETE", "/2015-03-31/functions/{FunctionName}/aliases/{Name}", Operation::DeleteAlias),
    ("PUT", "/2017-10-31/functions/{FunctionName}/concurrency", Operation::PutFunctionConcurrency),
    ("DELETE", "/2017-10-31/functions/{FunctionName}/concurrency", Operation::DeleteFunctionConcurrency),
    ("GET", "/2019-09-30/functions/{FunctionName}/concurrency", Operation::GetFunctionConcurrency),
    ("POST", "/2015-03-31/functions/{FunctionName}/policy", Operation::AddPermission),
    ("GET", "/2015-03-31/functions/{FunctionName}/policy", Operation::GetPolicy),
    ("DELETE", "/2015-03-31/functions/{FunctionName}/policy/{StatementId}", Operation::RemovePermission),
    ("POST", "/2017-03-31/tags/{Resource}", Operation::TagResource),
    ("DELETE", "/2017-03-31/tags/{Resource}", Operation::UntagResource),
    ("GET", "/2017-03-31/tags/{Resource}", Operation::ListTags),
    ("GET", "/2020-06-30/functions/{FunctionName}/code-signing-config", Operation::GetFunctionCodeSigningConfig),
    ("GET", "/2016-08-19/account-settings", Operation::GetAccountSettings),
    ("PUT", "/2019-09-25/functions/{FunctionName}/event-invoke-config", Operation::PutFunctionEventInvokeConfig),
    ("POST", "/2019-09-25/functions/{FunctionName}/event-invoke-config", Operation::UpdateFunctionEventInvokeConfig),
    ("GET", "/2019-09-25/functions/{FunctionName}/event-invoke-config", Operation::GetFunctionEventInvokeConfig),
    ("DELETE", "/2019-09-25/functions/{FunctionName}/event-invoke-config", Operation::DeleteFunctionEventInvokeConfig),
    ("GET", "/2019-09-25/functions/{FunctionName}/event-invoke-config/list", Operation::ListFunctionEventInvokeConfigs),
    ("PUT", "/2024-08-31/functions/{FunctionName}/recursion-config", Operation::PutFunctionRecursionConfig),
    ("GET", "/2024-08-31/functions/{FunctionName}/recursion-config", Operation::GetFunctionRecursionConfig),
    ("PUT", "/2021-07-20/functions/{FunctionName}/runtime-management-config", Operation::PutRuntimeManagementConfig),
    ("GET", "/2021-07-20/functions/{FunctionName}/runtime-management-config", Operation::GetRuntimeManagementConfig),
    ("POST", "/2015-03-31/event-source-mappings", Operation::CreateEventSourceMapping),
    ("GET", "/2015-03-31/event-source-mappings", Operation::ListEventSourceMappings),
    ("GET", "/2015-03-31/event-source-mappings/{UUID}", Operation::GetEventSourceMapping),
    ("PUT", "/2015-03-31/event-source-mappings/{UUID}", Operation::UpdateEventSourceMapping),
    ("DELETE", "/2015-03-31/event-source-mappings/{UUID}", Operation::DeleteEventSourceMapping),
];

/// The result of routing a request: its operation and path parameters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RouteMatch {
    /// The operation that the method and path select.
    pub operation: Operation,
    /// The percent-decoded path parameters, as pairs of request field name and value.
    pub members: Vec<(&'static str, String)>,
}

impl Operation {
    /// Returns the operation's name for use in error messages, or `requested` if those messages do not name the
    /// operation.
    pub fn name(self) -> &'static str {
        match self {
            Operation::CreateFunction => "CreateFunction",
            Operation::UpdateFunctionCode => "UpdateFunctionCode",
            Operation::Invoke => "InvokeFunction",
            Operation::InvokeAsync => "InvokeAsync",
            _ => "requested",
        }
    }

    /// Returns the maximum size of the request body in bytes. Operations that carry code or a payload have higher
    /// limits.
    pub fn body_bytes_max(self) -> usize {
        match self {
            Operation::CreateFunction | Operation::UpdateFunctionCode => CODE_BODY_BYTES_MAX,
            Operation::Invoke | Operation::InvokeAsync => crate::operation::PAYLOAD_BYTES_MAX + (1 << 10),
            _ => BODY_BYTES_MAX,
        }
    }
}

/// Maximum size in bytes of a request body that carries code: 50 MB in base64, plus a small allowance. Lambda's error
/// message states the same number.
pub const CODE_BODY_BYTES_MAX: usize = 69_905_067;
/// Maximum size in bytes of a request body that carries neither code nor a payload.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Finds the operation for an HTTP method and a percent-encoded path. Returns `None` if no route matches.
pub fn route(method: &str, path: &str) -> Option<RouteMatch> {
    let parts: Vec<&str> = path.strip_prefix('/')?.trim_end_matches('/').split('/').collect();
    ROUTES.iter().filter(|(of, ..)| *of == method).find_map(|(_, pattern, operation)| {
        let members = match_path(pattern, &parts)?;
        Some(RouteMatch { operation: *operation, members })
    })
}

fn match_path(pattern: &'static str, parts: &[&str]) -> Option<Vec<(&'static str, String)>> {
    let mut expected = pattern.strip_prefix('/')?.split('/');
    let mut members = Vec::new();
    for (position, part) in parts.iter().enumerate() {
        let expected = expected.next()?;
        match expected.strip_prefix('{').and_then(|name| name.strip_suffix('}')) {
            None if expected == *part => {}
            None => return None,
            // The resource ARN of a tag operation may contain unescaped slashes, so it takes the rest of the path.
            Some(name) if name == "Resource" => {
                members.push((name, percent_decode(&parts.get(position..)?.join("/"))?));
                return Some(members);
            }
            Some(_) if part.is_empty() => return None,
            Some(name) => members.push((name, percent_decode(part)?)),
        }
    }
    expected.next().is_none().then_some(members)
}

/// Percent-decodes `text`. Returns `None` if an escape is malformed or the result is not UTF-8.
fn percent_decode(text: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, tail)) = rest.split_first() {
        rest = tail;
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let (&[high, low], tail) = rest.split_first_chunk::<2>()?;
        let digit = |byte: u8| char::from(byte).to_digit(16);
        bytes.push((digit(high)? * 16 + digit(low)?) as u8);
        rest = tail;
    }
    String::from_utf8(bytes).ok()
}

/// Parses a query string into percent-decoded pairs. Drops any pair that is malformed or not UTF-8.
pub fn query(text: &str) -> Vec<(String, String)> {
    let pairs = text.split('&').filter(|pair| !pair.is_empty());
    let read = pairs.map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Some((percent_decode(name)?, percent_decode(&value.replace('+', " "))?))
    });
    read.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_returns_the_operation_and_path_parameters() {
        let routed = |method, path| route(method, path).map(|routed| (routed.operation, routed.members));
        let function = |name: &str| vec![("FunctionName", name.to_owned())];
        for path in ["/2015-03-31/functions", "/2015-03-31/functions/"] {
            assert_eq!(routed("POST", path), Some((Operation::CreateFunction, vec![])));
            assert_eq!(routed("GET", path), Some((Operation::ListFunctions, vec![])));
        }
        assert_eq!(
            routed("GET", "/2015-03-31/functions/arn%3Aaws%3Alambda%3Aus-east-1%3A000000000000%3Afunction%3Af"),
            Some((Operation::GetFunction, function("arn:aws:lambda:us-east-1:000000000000:function:f")))
        );
        assert_eq!(routed("POST", "/2015-03-31/functions/f/invocations"), Some((Operation::Invoke, function("f"))));
        let alias = Some((Operation::GetAlias, vec![("FunctionName", "f".to_owned()), ("Name", "live".to_owned())]));
        assert_eq!(routed("GET", "/2015-03-31/functions/f/aliases/live"), alias);
        let tags = routed("GET", "/2017-03-31/tags/arn:aws:lambda:us-east-1:000000000000:function:f");
        assert_eq!(tags.map(|(operation, _)| operation), Some(Operation::ListTags));
        for (method, path) in [
            ("PATCH", "/2015-03-31/functions"),
            ("GET", "/2015-03-31/functionsx"),
            ("GET", "/2015-03-31/functions/f/aliases/live/more"),
            ("GET", "/2015-03-31/functions//configuration"),
            ("GET", "/2015-03-31/functions/%zz"),
            ("GET", "/2015-03-31/functions/%ff"),
            ("GET", ""),
            ("GET", "/"),
        ] {
            assert_eq!(routed(method, path), None, "{method} {path}");
        }
    }

    #[test]
    fn percent_decode_rejects_a_sign_in_an_escape() {
        assert_eq!(percent_decode("%+f"), None);
        assert_eq!(percent_decode("%0f%4A").as_deref(), Some("\x0fJ"));
    }

    #[test]
    fn query_parameters_are_percent_decoded() {
        let pairs = query("Qualifier=%24LATEST&MaxItems=10&&x&tagKeys=a+b&bad=%f");
        let expected = [("Qualifier", "$LATEST"), ("MaxItems", "10"), ("x", ""), ("tagKeys", "a b")];
        assert_eq!(pairs, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}
