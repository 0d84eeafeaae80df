//! The operations on function URLs.

use super::{page, to_u32};
use crate::{
    api::{FunctionReference, LambdaError, function_arn, generated::*},
    state::{FunctionUrl, UrlChange, UrlCors},
};
use stator_aws::{arn::Owner, date_time};

const RESPONSE_STREAM: &str = "RESPONSE_STREAM";

/// Validates a CreateFunctionUrlConfig request. `random` becomes the URL's id.
pub fn create_url(
    input: CreateFunctionUrlConfigRequest,
    owner: &Owner,
    random: u128,
    now_ms: u64,
) -> Result<FunctionUrl, LambdaError> {
    let function = FunctionReference::with_qualifier(&input.function_name, input.qualifier.as_deref())?;
    function.check(owner)?;
    Ok(FunctionUrl {
        id: format!("{random:032x}"),
        function: function.name,
        alias: function.qualifier,
        is_public: input.auth_type == "NONE",
        is_streamed: input.invoke_mode.as_deref() == Some(RESPONSE_STREAM),
        cors: input.cors.map(read_cors).transpose()?.flatten(),
        created_ms: now_ms,
        modified_ms: now_ms,
    })
}

/// Validates an UpdateFunctionUrlConfig request for the URL with this id.
pub fn update_url(input: UpdateFunctionUrlConfigRequest, id: String) -> Result<UrlChange, LambdaError> {
    Ok(UrlChange::Update {
        id,
        is_public: input.auth_type.map(|auth_type| auth_type == "NONE"),
        is_streamed: input.invoke_mode.map(|mode| mode == RESPONSE_STREAM),
        cors: input.cors.map(read_cors).transpose()?,
    })
}

/// Returns `None` for an empty structure, with which clients remove the settings.
fn read_cors(cors: Cors) -> Result<Option<UrlCors>, LambdaError> {
    let list = |values: Option<Vec<String>>| {
        let values = values.unwrap_or_default();
        let is_printable = values.iter().all(|value| value.bytes().all(|byte| matches!(byte, b' '..=b'~')));
        let invalid = || LambdaError::invalid("The values in Cors are sent in headers. Use only printable ASCII.");
        is_printable.then_some(values).ok_or_else(invalid)
    };
    let cors = UrlCors {
        allow_credentials: cors.allow_credentials,
        allow_headers: list(cors.allow_headers)?,
        allow_methods: list(cors.allow_methods)?,
        allow_origins: list(cors.allow_origins)?,
        expose_headers: list(cors.expose_headers)?,
        max_age_s: cors.max_age.map(to_u32),
    };
    Ok((cors != UrlCors::default()).then_some(cors))
}

/// Describes a function URL. `origin` is its scheme, host and port.
pub fn describe_url(url: &FunctionUrl, origin: &str, owner: &Owner) -> FunctionUrlConfig {
    let list = |values: &[String]| (!values.is_empty()).then(|| values.to_vec());
    FunctionUrlConfig {
        auth_type: url.auth_type().to_owned(),
        cors: url.cors.as_ref().map(|cors| Cors {
            allow_credentials: cors.allow_credentials,
            allow_headers: list(&cors.allow_headers),
            allow_methods: list(&cors.allow_methods),
            allow_origins: list(&cors.allow_origins),
            expose_headers: list(&cors.expose_headers),
            max_age: cors.max_age_s.map(u64::from),
        }),
        creation_time: format!("{}Z", date_time::milliseconds(url.created_ms)),
        function_arn: function_arn(owner, &url.function, url.alias.as_deref()),
        function_url: format!("{origin}/"),
        invoke_mode: Some(if url.is_streamed { RESPONSE_STREAM } else { "BUFFERED" }.to_owned()),
        last_modified_time: format!("{}Z", date_time::milliseconds(url.modified_ms)),
    }
}

/// Returns one page of `urls`, which must be ordered by id.
pub fn list_urls<'u>(
    input: ListFunctionUrlConfigsRequest,
    urls: impl Iterator<Item = &'u FunctionUrl>,
    describe: impl Fn(&FunctionUrl) -> FunctionUrlConfig,
) -> ListFunctionUrlConfigsResponse {
    let (configs, next_marker) = page(urls.map(|url| (url.id.clone(), describe(url))), input.marker, input.max_items);
    ListFunctionUrlConfigsResponse { function_url_configs: configs.unwrap_or_default(), next_marker }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_cors_drops_an_empty_structure_and_refuses_control_characters() {
        let read = |origin: &str| read_cors(Cors { allow_origins: Some(vec![origin.into()]), ..Cors::default() });
        assert_eq!(read_cors(Cors::default()), Ok(None));
        assert!(matches!(read("*"), Ok(Some(_))));
        assert!(read("a\rb").is_err());
    }
}
