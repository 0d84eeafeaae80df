//! The configuration of a function version: parsed for CreateFunction and UpdateFunctionConfiguration, and rendered in
//! responses.

use super::{FUNCTION, REVISION, destination::check_destination, function, revision, revision_text, version_text};
use crate::{error_table::LambdaError, names::FunctionReference, patterns, request::HttpRequest};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use stator_catalog::{
    Function, FunctionChange, FunctionChangeKind, FunctionConfiguration, FunctionUpdate, FunctionVersion,
    LoggingConfig, Secret,
};
use stator_dynamodb_api::{
    arn::Owner,
    date_time,
    reader::{Member, Members, Shape, StringRule, Structure},
};
use std::collections::BTreeMap;

/// All runtime identifiers in Lambda's API model, plus Stator's own `provided.wasm`.
pub(super) static RUNTIMES: Shape = Shape::String(StringRule::Enum(&[
    "nodejs18.x",
    "nodejs20.x",
    "nodejs22.x",
    "nodejs24.x",
    "nodejs26.x",
    "python3.8",
    "python3.9",
    "python3.10",
    "python3.11",
    "python3.12",
    "python3.13",
    "python3.14",
    "python3.15",
    "provided",
    "provided.al2",
    "provided.al2023",
    "provided.wasm",
    "java8",
    "java8.al2",
    "java8.al2023",
    "java11",
    "java11.al2023",
    "java17",
    "java17.al2023",
    "java21",
    "java25",
    "dotnet6",
    "dotnet8",
    "dotnet10",
    "ruby3.2",
    "ruby3.3",
    "ruby3.4",
    "ruby4.0",
    "go1.x",
    "nodejs",
    "nodejs4.3",
    "nodejs6.10",
    "nodejs8.10",
    "nodejs10.x",
    "nodejs12.x",
    "nodejs14.x",
    "nodejs16.x",
    "python2.7",
    "python3.6",
    "python3.7",
    "dotnetcore1.0",
    "dotnetcore2.0",
    "dotnetcore2.1",
    "dotnetcore3.1",
    "nodejs4.3-edge",
    "ruby2.5",
    "ruby2.7",
]));
/// Name prefixes of the supported runtimes.
const SUPPORTED_RUNTIME_PREFIXES: [&str; 4] = ["nodejs1", "nodejs2", "python3.", "provided"];
/// Name prefixes of old runtimes that are unsupported although they match a supported prefix.
const RETIRED_RUNTIME_PREFIXES: [&str; 6] = ["nodejs10", "nodejs12", "nodejs14", "nodejs16", "python3.6", "python3.7"];
const TIMEOUT_S_MAX: i64 = 900;
const MEMORY_MB_MAX: i64 = 10_240;
const EPHEMERAL_MB_MAX: i64 = 10_240;
const DEFAULT_TIMEOUT_S: u32 = 3;
const DEFAULT_MEMORY_MB: u32 = 128;
const DEFAULT_EPHEMERAL_MB: u32 = 512;
/// Maximum total size in bytes of the names and values of a function's environment variables.
const ENVIRONMENT_BYTES_MAX: usize = 4_096;
/// Environment variables that the runtime sets and that users may not override.
const RESERVED_VARIABLES: [&str; 17] = [
    "_HANDLER",
    "_X_AMZN_TRACE_ID",
    "AWS_DEFAULT_REGION",
    "AWS_REGION",
    "AWS_EXECUTION_ENV",
    "AWS_LAMBDA_FUNCTION_NAME",
    "AWS_LAMBDA_FUNCTION_MEMORY_SIZE",
    "AWS_LAMBDA_FUNCTION_VERSION",
    "AWS_LAMBDA_INITIALIZATION_TYPE",
    "AWS_LAMBDA_LOG_GROUP_NAME",
    "AWS_LAMBDA_LOG_STREAM_NAME",
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_LAMBDA_RUNTIME_API",
    "LAMBDA_TASK_ROOT",
    "LAMBDA_RUNTIME_DIR",
];

pub(super) static TIMEOUT: Shape = Shape::Integer { min: Some(1), max: Some(5_400) };
pub(super) static MEMORY: Shape = Shape::Integer { min: Some(128), max: Some(32_768) };
static EPHEMERAL: Shape = Shape::Integer { min: Some(512), max: Some(32_768) };
pub(super) static DESCRIPTION: Shape = Shape::String(StringRule::Length(0, 256));
pub(super) static ENVIRONMENT: Shape = Shape::Structure(&Structure {
    name: "Environment",
    members: &[Member::optional("Variables", &Shape::map(&patterns::VARIABLE, &Shape::TEXT))],
});
pub(super) static EPHEMERAL_STORAGE: Shape =
    Shape::Structure(&Structure { name: "EphemeralStorage", members: &[Member::required("Size", &EPHEMERAL)] });
pub(super) static TRACING: Shape = Shape::Structure(&Structure {
    name: "TracingConfig",
    members: &[Member::optional("Mode", &Shape::String(StringRule::Enum(&["Active", "PassThrough"])))],
});
pub(super) static DEAD_LETTER: Shape = Shape::Structure(&Structure {
    name: "DeadLetterConfig",
    members: &[Member::optional("TargetArn", &patterns::RESOURCE_ARN)],
});
pub(super) static SNAP_START: Shape = Shape::Structure(&Structure {
    name: "SnapStart",
    members: &[Member::optional("ApplyOn", &Shape::String(StringRule::Enum(&["PublishedVersions", "None"])))],
});
pub(super) static LOGGING: Shape = Shape::Structure(&Structure {
    name: "LoggingConfig",
    members: &[
        Member::optional("LogFormat", &Shape::String(StringRule::Enum(&["JSON", "Text"]))),
        Member::optional(
            "ApplicationLogLevel",
            &Shape::String(StringRule::Enum(&["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"])),
        ),
        Member::optional("SystemLogLevel", &Shape::String(StringRule::Enum(&["DEBUG", "INFO", "WARN"]))),
        Member::optional("LogGroup", &patterns::LOG_GROUP),
    ],
});
/// VPCs are not supported, but the request field is accepted because clients send empty lists to mean "no VPC".
pub(super) static VPC: Shape = Shape::Structure(&Structure {
    name: "VpcConfig",
    members: &[
        Member::optional("SubnetIds", &Shape::list(&Shape::TEXT)),
        Member::optional("SecurityGroupIds", &Shape::list(&Shape::TEXT)),
        Member::optional("Ipv6AllowedForDualStack", &Shape::Boolean),
    ],
});
pub(super) static EMPTY_LIST: Shape = Shape::list(&Shape::Anything);

/// Expands to the given request fields, plus those that CreateFunction and UpdateFunctionConfiguration share.
macro_rules! configuration_members {
    ($($own:expr),* $(,)?) => {
        &[
            $($own,)*
            Member::optional("Runtime", &super::configuration::RUNTIMES),
            Member::optional("Handler", &crate::patterns::HANDLER),
            Member::optional("Description", &super::configuration::DESCRIPTION),
            Member::optional("Timeout", &super::configuration::TIMEOUT),
            Member::optional("MemorySize", &super::configuration::MEMORY),
            Member::optional("Environment", &super::configuration::ENVIRONMENT),
            Member::optional("EphemeralStorage", &super::configuration::EPHEMERAL_STORAGE),
            Member::optional("TracingConfig", &super::configuration::TRACING),
            Member::optional("DeadLetterConfig", &super::configuration::DEAD_LETTER),
            Member::optional("SnapStart", &super::configuration::SNAP_START),
            Member::optional("LoggingConfig", &super::configuration::LOGGING),
            Member::optional("VpcConfig", &super::configuration::VPC),
            Member::optional("Layers", &super::configuration::EMPTY_LIST),
            Member::optional("FileSystemConfigs", &super::configuration::EMPTY_LIST),
            Member::optional("KMSKeyArn", &crate::patterns::RESOURCE_ARN),
            Member::not_yet("ImageConfig"),
            Member::not_yet("CapacityProviderConfig"),
            Member::not_yet("DurableConfig"),
        ]
    };
}
pub(super) use configuration_members;

static INPUT: Structure = Structure {
    name: "UpdateFunctionConfigurationRequest",
    members: configuration_members![FUNCTION, REVISION, Member::optional("Role", &patterns::ROLE)],
};

/// A validated UpdateFunctionConfiguration request.
#[derive(Clone, PartialEq, Debug)]
pub struct UpdateFunctionConfiguration {
    /// The function that the request refers to.
    pub function: FunctionReference,
    update: FunctionUpdate,
    expected_revision: Option<u128>,
}

impl UpdateFunctionConfiguration {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>, owner: &Owner) -> Result<UpdateFunctionConfiguration, LambdaError> {
        let read = request.read(&[], &INPUT)?;
        let members = read.members();
        let function = function(members)?.unqualified()?;
        Ok(UpdateFunctionConfiguration {
            function,
            update: read_update(members, owner)?,
            expected_revision: revision(members),
        })
    }

    /// Returns the new runtime, if the request sets one.
    pub fn runtime(&self) -> Option<&str> {
        self.update.runtime.as_deref()
    }

    /// Returns the ARN of the dead-letter target, if any. The caller must check that the target exists.
    pub fn dead_letter(&self) -> Option<&str> {
        self.update.dead_letter.as_deref().filter(|arn| !arn.is_empty())
    }

    /// Returns the catalog change that updates the configuration. `revision` is the new, random `RevisionId`.
    pub fn change(&self, revision: u128) -> FunctionChange {
        FunctionChange {
            function: self.function.name.clone(),
            kind: FunctionChangeKind::UpdateConfiguration(Box::new(self.update.clone())),
            revision,
            expected_revision: self.expected_revision,
        }
    }
}

/// Reads and validates the request fields that configure a function.
pub(super) fn read_update(members: Members<'_>, owner: &Owner) -> Result<FunctionUpdate, LambdaError> {
    reject_unsupported_members(members)?;
    let runtime = members.text("Runtime").map(str::to_owned);
    if let Some(runtime) = &runtime {
        check_runtime(runtime)?;
    }
    let bounded = |members: Members<'_>, name: &str, member_path: &str, max: i64| match members.integer(name) {
        Some(number) if number > max => Err(LambdaError::invalid(format!(
            "'{member_path}' value failed to satisfy constraint: Member must have value less than or equal to {max}"
        ))),
        number => Ok(number.and_then(|number| u32::try_from(number).ok())),
    };
    let ephemeral = match members.structure("EphemeralStorage") {
        Some(storage) => bounded(storage, "Size", "EphemeralStorage.Size", EPHEMERAL_MB_MAX)?,
        None => None,
    };
    let dead_letter = members.structure("DeadLetterConfig").map(|dead| dead.text("TargetArn").unwrap_or_default());
    if let Some(arn) = dead_letter.filter(|arn| !arn.is_empty()) {
        check_destination("DeadLetterConfig.TargetArn", arn, owner)?;
    }
    let tracing = members.structure("TracingConfig").and_then(|tracing| tracing.text("Mode"));
    Ok(FunctionUpdate {
        runtime,
        role: members.text("Role").map(str::to_owned),
        handler: members.text("Handler").map(str::to_owned),
        description: members.text("Description").map(str::to_owned),
        timeout_s: bounded(members, "Timeout", "Timeout", TIMEOUT_S_MAX)?,
        memory_mb: bounded(members, "MemorySize", "MemorySize", MEMORY_MB_MAX)?,
        ephemeral_mb: ephemeral,
        environment: members.structure("Environment").map(read_environment).transpose()?,
        is_traced: tracing.map(|mode| mode == "Active"),
        logging: members.structure("LoggingConfig").map(read_logging).transpose()?,
        dead_letter: dead_letter.map(str::to_owned),
    })
}

/// Builds the configuration of a new function, using defaults for omitted request fields.
pub(super) fn complete(update: FunctionUpdate) -> Result<FunctionConfiguration, LambdaError> {
    let (Some(runtime), Some(handler)) = (update.runtime, update.handler) else {
        return Err(LambdaError::invalid(
            "Runtime and Handler are mandatory parameters for functions created with deployment packages.",
        ));
    };
    let logging = LoggingConfig { is_json: false, application_level: None, system_level: None, group: None };
    Ok(FunctionConfiguration {
        runtime,
        role: update.role.unwrap_or_default(),
        handler,
        description: update.description.unwrap_or_default(),
        timeout_s: update.timeout_s.unwrap_or(DEFAULT_TIMEOUT_S),
        memory_mb: update.memory_mb.unwrap_or(DEFAULT_MEMORY_MB),
        ephemeral_mb: update.ephemeral_mb.unwrap_or(DEFAULT_EPHEMERAL_MB),
        environment: update.environment.filter(|variables| !variables.0.is_empty()),
        is_traced: update.is_traced.unwrap_or_default(),
        logging: update.logging.unwrap_or(logging),
        dead_letter: update.dead_letter.filter(|arn| !arn.is_empty()),
    })
}

fn reject_unsupported_members(members: Members<'_>) -> Result<(), LambdaError> {
    let refused = |name: &str| Err(LambdaError::invalid(format!("The parameter {name} is not supported yet")));
    let is_listed = |members: Members<'_>, name: &str| members.list(name).is_some_and(|list| !list.is_empty());
    if let Some(vpc) = members.structure("VpcConfig")
        && (is_listed(vpc, "SubnetIds") || is_listed(vpc, "SecurityGroupIds"))
    {
        return refused("VpcConfig");
    }
    for name in ["Layers", "FileSystemConfigs"] {
        if is_listed(members, name) {
            return refused(name);
        }
    }
    if members.text("KMSKeyArn").is_some_and(|arn| !arn.is_empty()) {
        return refused("KMSKeyArn");
    }
    if members.structure("SnapStart").and_then(|snap| snap.text("ApplyOn")) == Some("PublishedVersions") {
        return refused("SnapStart");
    }
    Ok(())
}

fn check_runtime(runtime: &str) -> Result<(), LambdaError> {
    let begins = |names: &[&str]| names.iter().any(|name| runtime.starts_with(name));
    if begins(&SUPPORTED_RUNTIME_PREFIXES) && !begins(&RETIRED_RUNTIME_PREFIXES) {
        return Ok(());
    }
    Err(LambdaError::invalid(format!(
        "The runtime parameter of {runtime} is not supported for creating or updating functions here. Supported runtimes are provided.*, python3.8 and later, and nodejs18.x and later."
    )))
}

fn read_environment(environment: Members<'_>) -> Result<Secret<BTreeMap<String, String>>, LambdaError> {
    let mut variables = BTreeMap::new();
    if let Some(given) = environment.map("Variables") {
        variables.extend(given.iter().filter_map(|(name, value)| Some((name.to_owned(), value.as_str()?.to_owned()))));
    }
    let reserved: Vec<&str> =
        variables.keys().map(String::as_str).filter(|name| RESERVED_VARIABLES.contains(name)).collect();
    if !reserved.is_empty() {
        return Err(LambdaError::invalid(format!(
            "Lambda was unable to configure your environment variables because the environment variables you have \
             provided contains reserved keys that are currently not supported for modification. Reserved keys used in \
             this request: {}",
            reserved.join(", ")
        )));
    }
    let bytes: usize = variables.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > ENVIRONMENT_BYTES_MAX {
        return Err(LambdaError::invalid(
            "Lambda was unable to configure your environment variables because the environment variables you have \
             provided exceeded the 4KB limit.",
        ));
    }
    Ok(Secret(variables))
}

fn read_logging(logging: Members<'_>) -> Result<LoggingConfig, LambdaError> {
    let text = |name: &str| logging.text(name).map(str::to_owned);
    let is_json = logging.text("LogFormat") == Some("JSON");
    let (application_level, system_level) = (text("ApplicationLogLevel"), text("SystemLogLevel"));
    if !is_json && (application_level.is_some() || system_level.is_some()) {
        return Err(LambdaError::invalid(
            "ApplicationLogLevel and SystemLogLevel can be set only if the LogFormat is set to JSON.",
        ));
    }
    Ok(LoggingConfig { is_json, application_level, system_level, group: text("LogGroup") })
}

/// One version of a function, with the context needed to render it in a response.
#[derive(Clone, Copy, Debug)]
pub struct VersionView<'a> {
    /// The function that the version belongs to.
    pub function: &'a Function,
    /// The version number, or `None` for `$LATEST`.
    pub number: Option<u64>,
    /// The version's code and configuration.
    pub version: &'a FunctionVersion,
    /// The qualifier to append to the function's ARN, if any.
    pub qualifier: Option<&'a str>,
    /// The region and account to use in ARNs.
    pub owner: &'a Owner,
}

impl VersionView<'_> {
    /// Renders the version as Lambda's `FunctionConfiguration` JSON.
    pub fn json(&self) -> Value {
        let FunctionVersion { configuration, code, is_arm, modified_ms, revision } = self.version;
        let mut body = json!({
            "FunctionName": self.function.name,
            "FunctionArn": self.owner.function_arn(&self.function.name, self.qualifier),
            "Runtime": configuration.runtime,
            "Role": configuration.role,
            "Handler": configuration.handler,
            "CodeSize": code.bytes,
            "CodeSha256": STANDARD.encode(code.sha256),
            "Description": configuration.description,
            "Timeout": configuration.timeout_s,
            "MemorySize": configuration.memory_mb,
            "LastModified": format!("{}+0000", date_time::milliseconds(*modified_ms)),
            "Version": version_text(self.number),
            "TracingConfig": { "Mode": if configuration.is_traced { "Active" } else { "PassThrough" } },
            "RevisionId": revision_text(*revision),
            "State": "Active",
            "LastUpdateStatus": "Successful",
            "PackageType": "Zip",
            "Architectures": [if *is_arm { "arm64" } else { "x86_64" }],
            "EphemeralStorage": { "Size": configuration.ephemeral_mb },
            "SnapStart": { "ApplyOn": "None", "OptimizationStatus": "Off" },
            "LoggingConfig": logging_json(&configuration.logging, &self.function.name),
        });
        if let Some(members) = body.as_object_mut() {
            if let Some(variables) = &configuration.environment {
                members.insert("Environment".to_owned(), json!({ "Variables": variables.0 }));
            }
            if let Some(arn) = &configuration.dead_letter {
                members.insert("DeadLetterConfig".to_owned(), json!({ "TargetArn": arn }));
            }
        }
        body
    }
}

fn logging_json(logging: &LoggingConfig, function: &str) -> Value {
    let group = logging.group.clone().unwrap_or_else(|| format!("/aws/lambda/{function}"));
    let mut body = json!({ "LogFormat": if logging.is_json { "JSON" } else { "Text" }, "LogGroup": group });
    if let (true, Some(members)) = (logging.is_json, body.as_object_mut()) {
        let level = |given: &Option<String>| given.clone().unwrap_or_else(|| "INFO".to_owned());
        members.insert("ApplicationLogLevel".to_owned(), level(&logging.application_level).into());
        members.insert("SystemLogLevel".to_owned(), level(&logging.system_level).into());
    }
    body
}
