//! Selects a stage by the base path of a request to a custom domain.

use crate::{
    protocol::{GatewayError, Request, path},
    state::{ApiMapping, BASE_PATH_BYTES_MAX, Domain},
};

/// The stage that a custom domain has selected for a request.
#[derive(Clone, Debug)]
pub struct MappedStage {
    pub api_id: String,
    pub name: String,
    /// The percent-encoded path within the stage, which routes and ARNs use. It is empty or starts with a slash.
    pub path: String,
}

/// Applies the mapping with the longest base path that matches whole segments. Returns `None` if none matches.
///
/// # Errors
/// `BadRequest` if the normalized path has another mapping. A backend that both mappings share could otherwise be
/// reached past the authorizer of the longer one.
pub fn select_mapping(domain: &Domain, request: &Request) -> Result<Option<MappedStage>, GatewayError> {
    let Some((mapping, rest)) = longest_match(domain, request.path()) else { return Ok(None) };
    if path::normalized_forms(request.path())
        .any(|form| longest_match(domain, &form).is_some_and(|(other, _)| other != mapping))
    {
        return Err(GatewayError::BadRequest("The base path must not have semicolons, or encoded or repeated slashes"));
    }
    let (name, rest) = mapping.stage.as_deref().map_or_else(|| path::split_first(rest), |name| (name, rest));
    Ok(Some(MappedStage { api_id: mapping.api_id.clone(), name: path::decode(name).into(), path: rest.into() }))
}

/// Returns the mapping and the path after its base path.
fn longest_match<'a>(domain: &'a Domain, mut rest: &'a str) -> Option<(&'a ApiMapping, &'a str)> {
    let (mut found, mut base_path) = (domain.mappings.get("").map(|mapping| (mapping, rest)), String::new());
    while rest.len() > 1 && base_path.len() < BASE_PATH_BYTES_MAX {
        let (segment, after) = path::split_first(rest);
        path::push_decoded(&mut base_path, segment, &['/']);
        found = domain.mappings.get(&base_path).map(|mapping| (mapping, after)).or(found);
        base_path.push('/');
        rest = after;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::testing::request;

    fn select(path: &str) -> Result<String, GatewayError> {
        let mappings = [("", Some("root")), ("a", Some("short")), ("a/b/c", Some("long")), ("any", None)];
        let mapping = |stage: Option<&str>| ApiMapping { stage: stage.map(str::to_owned), ..ApiMapping::default() };
        let mappings = mappings.map(|(base_path, stage)| (base_path.to_owned(), mapping(stage))).into();
        let stage = select_mapping(&Domain { mappings, ..Domain::default() }, &request(&format!("GET {path}"), &[]))?;
        Ok(stage.map(|stage| stage.name + &stage.path).unwrap())
    }

    #[test]
    fn select_mapping_takes_the_longest_base_path_of_whole_segments() {
        for (path, expected) in [
            ("/", "root/"),
            ("/ab", "root/ab"),
            ("/a", "short"),
            ("/a/b", "short/b"),
            ("//%61/b/c/d%2Fe", "long/d%2Fe"),
            ("/any/%70rod/a", "prod/a"),
        ] {
            assert_eq!(select(path).unwrap(), expected);
        }
    }

    #[test]
    fn select_mapping_rejects_slashes_that_hide_a_base_path() {
        for path in ["/a%2Fx", "/%2fa", "/a//b/c", "/a/b%2Fc"] {
            assert!(select(path).is_err(), "{path}");
        }
    }
}
