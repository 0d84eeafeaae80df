//! CreateFunction, GetFunction, ListFunctions and DeleteFunction.

use super::{
    FUNCTION, IN_QUERY_QUALIFIER, MARKER, MAX_ITEMS, Paging, QUALIFIER, VersionView,
    code::{self, UNSUPPORTED_CODE_MEMBERS},
    configuration::{self, configuration_members},
    function, read_function, sortable, tags,
};
use crate::{
    error_table::LambdaError,
    names::FunctionReference,
    patterns,
    request::{HttpRequest, QueryMembers, QueryType},
};
use serde_json::{Value, json};
use stator_catalog::{Catalog, Function, FunctionChange, FunctionChangeKind, FunctionSpec, LATEST, UploadedCode};
use stator_dynamodb_api::{
    arn::Owner,
    reader::{Member, Shape, StringRule, Structure},
};

static CODE: Shape = Shape::Structure(&Structure {
    name: "FunctionCode",
    members: &[
        Member::optional("ZipFile", &Shape::Binary),
        UNSUPPORTED_CODE_MEMBERS[0],
        UNSUPPORTED_CODE_MEMBERS[1],
        UNSUPPORTED_CODE_MEMBERS[2],
        UNSUPPORTED_CODE_MEMBERS[3],
        UNSUPPORTED_CODE_MEMBERS[4],
        UNSUPPORTED_CODE_MEMBERS[5],
    ],
});
static INPUT: Structure = Structure {
    name: "CreateFunctionRequest",
    members: configuration_members![
        FUNCTION,
        Member::required("Role", &patterns::ROLE),
        Member::required("Code", &CODE),
        Member::optional("Publish", &Shape::Boolean),
        Member::optional("PackageType", &Shape::String(StringRule::Enum(&["Zip", "Image"]))),
        Member::optional("Architectures", &code::ARCHITECTURES),
        Member::optional("Tags", &tags::TAGS),
        Member::not_yet("PublishTo"),
        Member::not_yet("CodeSigningConfigArn"),
        Member::not_yet("TenancyConfig"),
    ],
};

/// A validated CreateFunction request.
#[derive(Clone, PartialEq, Debug)]
pub struct CreateFunction {
    /// The function to create.
    pub function: FunctionReference,
    /// The uploaded zip file, decoded from base64.
    pub zip: Vec<u8>,
    spec: FunctionSpec,
    publish: bool,
}

impl CreateFunction {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>, owner: &Owner) -> Result<CreateFunction, LambdaError> {
        let read = request.read(&[], &INPUT)?;
        let members = read.members();
        let function = function(members)?.unqualified()?;
        if members.text("PackageType") == Some("Image") {
            return Err(LambdaError::invalid("The parameter PackageType with the value Image is not supported yet"));
        }
        let zip = members.structure("Code").and_then(|code| code.json("ZipFile"));
        let Some(zip) = code::read_zip(zip)? else {
            return Err(LambdaError::invalid("Please provide a source for function code."));
        };
        let configuration = configuration::complete(configuration::read_update(members, owner)?)?;
        let spec = FunctionSpec {
            name: function.name.clone(),
            configuration,
            is_arm: code::read_architecture(members).unwrap_or_default(),
            tags: tags::read(members),
        };
        Ok(CreateFunction { function, zip, spec, publish: members.flag("Publish").unwrap_or_default() })
    }

    /// Returns the runtime identifier, such as `python3.12`.
    pub fn runtime(&self) -> &str {
        &self.spec.configuration.runtime
    }

    /// Returns the ARN of the dead-letter target, if any. The caller must check that the target exists.
    pub fn dead_letter(&self) -> Option<&str> {
        self.spec.configuration.dead_letter.as_deref()
    }

    /// Returns the catalog change that creates the function. `revision` is the new, random `RevisionId`.
    /// `code_bytes_max` overrides the default limit on code storage.
    pub fn change(&self, code: UploadedCode, code_bytes_max: Option<u64>, revision: u128) -> FunctionChange {
        FunctionChange {
            function: self.function.name.clone(),
            kind: FunctionChangeKind::Create {
                spec: Box::new(self.spec.clone()),
                code,
                publish: self.publish,
                code_bytes_max,
            },
            revision,
            expected_revision: None,
        }
    }

    /// Returns the response body: the configuration of the published version, or else of `$LATEST`.
    pub fn json(&self, function: &Function, owner: &Owner) -> Value {
        published_or_latest_json(function, self.publish, owner)
    }
}

/// Renders the most recently published version if `publish` is set, and `$LATEST` otherwise.
pub(super) fn published_or_latest_json(function: &Function, publish: bool, owner: &Owner) -> Value {
    let published = function.versions.get(&function.last_version).filter(|_| publish);
    let number = function.last_version.to_string();
    match published {
        Some(version) => {
            let (qualifier, number) = (Some(number.as_str()), Some(function.last_version));
            VersionView { function, number, version, qualifier, owner }.json()
        }
        None => VersionView { function, number: None, version: &function.latest, qualifier: None, owner }.json(),
    }
}

static REFERENCE: Structure = Structure { name: "GetFunctionRequest", members: &[FUNCTION, QUALIFIER] };

/// A validated request that contains only a function name and an optional qualifier.
#[derive(Clone, PartialEq, Debug)]
pub struct FunctionRequest {
    /// The function that the request refers to.
    pub function: FunctionReference,
}

impl FunctionRequest {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<FunctionRequest, LambdaError> {
        Ok(FunctionRequest { function: read_function(request, IN_QUERY_QUALIFIER, &REFERENCE)? })
    }

    /// Parses the request of an operation that does not accept a qualifier.
    pub fn parse_unqualified(request: &HttpRequest<'_>) -> Result<FunctionRequest, LambdaError> {
        let FunctionRequest { function } = FunctionRequest::parse(request)?;
        Ok(FunctionRequest { function: function.unqualified()? })
    }

    /// Returns the catalog change for DeleteFunction, which deletes the function or one version. Rejects `$LATEST` and
    /// aliases.
    pub fn delete(&self, revision: u128) -> Result<FunctionChange, LambdaError> {
        let version = match self.function.qualifier.as_deref() {
            None => None,
            Some(LATEST) => {
                return Err(LambdaError::invalid("$LATEST version cannot be deleted without deleting the function."));
            }
            Some(qualifier) => Some(qualifier.parse().map_err(|_| {
                LambdaError::invalid("Deletion of aliases is not currently supported through this operation.")
            })?),
        };
        let kind = FunctionChangeKind::Delete { version };
        Ok(FunctionChange { function: self.function.name.clone(), kind, revision, expected_revision: None })
    }
}

/// Returns the response body of GetFunction. `location` is the download URL of the zip file.
pub fn get_function_json(view: &VersionView<'_>, location: &str) -> Value {
    let function = view.function;
    let mut body = json!({
        "Configuration": view.json(),
        "Code": { "RepositoryType": "S3", "Location": location },
    });
    if let Some(members) = body.as_object_mut() {
        if !function.tags.is_empty() {
            members.insert("Tags".to_owned(), json!(function.tags));
        }
        if let Some(reserved) = function.reserved_concurrency {
            members.insert("Concurrency".to_owned(), json!({ "ReservedConcurrentExecutions": reserved }));
        }
    }
    body
}

static LIST: Structure = Structure {
    name: "ListFunctionsRequest",
    members: &[
        Member::optional("MasterRegion", &Shape::TEXT),
        Member::optional("FunctionVersion", &Shape::String(StringRule::Enum(&["ALL"]))),
        MARKER,
        MAX_ITEMS,
    ],
};
const LIST_IN_QUERY: QueryMembers = &[
    ("MasterRegion", QueryType::Text),
    ("FunctionVersion", QueryType::Text),
    ("Marker", QueryType::Text),
    ("MaxItems", QueryType::Number),
];

/// A validated ListFunctions request.
#[derive(Clone, PartialEq, Debug)]
pub struct ListFunctions {
    all_versions: bool,
    paging: Paging,
}

impl ListFunctions {
    /// Parses and validates the request.
    pub fn parse(request: &HttpRequest<'_>) -> Result<ListFunctions, LambdaError> {
        let read = request.read_head(LIST_IN_QUERY, &LIST)?;
        let members = read.members();
        Ok(ListFunctions { all_versions: members.has("FunctionVersion"), paging: Paging::read(members) })
    }

    /// Returns the response body with one page of functions, including their versions if requested.
    pub fn json(&self, catalog: &Catalog, owner: &Owner) -> Value {
        let rows = catalog.functions().iter().flat_map(|function| {
            let latest = VersionView { function, number: None, version: &function.latest, qualifier: None, owner };
            let first = std::iter::once((function.name.clone(), latest.json()));
            let versions = function.versions.iter().filter(|_| self.all_versions).map(move |(number, version)| {
                let text = number.to_string();
                let view = VersionView { function, number: Some(*number), version, qualifier: Some(&text), owner };
                // The space in the sort key makes a version sort after its function and before the next function name.
                (format!("{} {}", function.name, sortable(*number)), view.json())
            });
            first.chain(versions)
        });
        self.paging.page("Functions", rows)
    }
}
