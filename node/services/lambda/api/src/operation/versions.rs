//! PublishVersion and ListVersionsByFunction.

use super::{
    FUNCTION, IN_QUERY_PAGE, MARKER, MAX_ITEMS, Paging, REVISION, VersionView, configuration::DESCRIPTION, function,
    functions::published_or_latest_json, revision, sortable,
};
use crate::{error_table::LambdaError, names::FunctionReference, request::HttpRequest};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use stator_catalog::{Function, FunctionChange, FunctionChangeKind, LATEST};
use stator_dynamodb_api::{
    arn::Owner,
    reader::{Member, Shape, Structure},
};

static PUBLISH: Structure = Structure {
    name: "PublishVersionRequest",
    members: &[
        FUNCTION,
        Member::optional("CodeSha256", &Shape::TEXT),
        Member::optional("Description", &DESCRIPTION),
        REVISION,
        Member::not_yet("PublishTo"),
    ],
};

/// A validated PublishVersion request.
#[derive(Clone, PartialEq, Debug)]
pub struct PublishVersion {
    /// The function that the request refers to.
    pub function: FunctionReference,
    sha256: Option<[u8; 32]>,
    description: Option<String>,
    expected_revision: Option<u128>,
}

impl PublishVersion {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<PublishVersion, LambdaError> {
        let read = request.read(&[], &PUBLISH)?;
        let members = read.members();
        // A malformed hash becomes all zeros, so it matches no code.
        let sha256 = members.text("CodeSha256").filter(|text| !text.is_empty()).map(|text| {
            let bytes = STANDARD.decode(text).ok();
            bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or_default()
        });
        Ok(PublishVersion {
            function: function(members)?.unqualified()?,
            sha256,
            description: members.text("Description").map(str::to_owned),
            expected_revision: revision(members),
        })
    }

    /// Returns the catalog change that publishes a version. `revision` is the new, random `RevisionId`.
    /// `code_bytes_max` overrides the default limit on code storage.
    pub fn change(&self, code_bytes_max: Option<u64>, revision: u128) -> FunctionChange {
        let (sha256, description) = (self.sha256, self.description.clone());
        FunctionChange {
            function: self.function.name.clone(),
            kind: FunctionChangeKind::PublishVersion { sha256, description, code_bytes_max },
            revision,
            expected_revision: self.expected_revision,
        }
    }

    /// Returns the response body: the configuration of the published version.
    pub fn json(&self, function: &Function, owner: &Owner) -> Value {
        published_or_latest_json(function, true, owner)
    }
}

static LIST: Structure = Structure { name: "ListVersionsByFunctionRequest", members: &[FUNCTION, MARKER, MAX_ITEMS] };

/// A validated ListVersionsByFunction request.
#[derive(Clone, PartialEq, Debug)]
pub struct ListVersionsByFunction {
    /// The function that the request refers to.
    pub function: FunctionReference,
    paging: Paging,
}

impl ListVersionsByFunction {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<ListVersionsByFunction, LambdaError> {
        let read = request.read_head(IN_QUERY_PAGE, &LIST)?;
        let members = read.members();
        Ok(ListVersionsByFunction { function: function(members)?, paging: Paging::read(members) })
    }

    /// Returns the response body with one page of versions, starting with `$LATEST`.
    pub fn json(&self, function: &Function, owner: &Owner) -> Value {
        let latest = VersionView { function, number: None, version: &function.latest, qualifier: Some(LATEST), owner };
        let versions = function.versions.iter().map(|(number, version)| {
            let text = number.to_string();
            let view = VersionView { function, number: Some(*number), version, qualifier: Some(&text), owner };
            (sortable(*number), view.json())
        });
        self.paging.page("Versions", std::iter::once((LATEST.to_owned(), latest.json())).chain(versions))
    }
}
