//! Parses vector indexes in CreateTable and UpdateTable. The catalog checks the rules that involve the table's other
//! indexes.
//!
//! Source: Amazon DynamoDB Developer Guide, "Creating and searching vector indexes", "Quotas in Amazon DynamoDB"; API
//! reference, `VectorIndex`.

use crate::{
    api::ApiError,
    control::{
        table_keys::{self, Definitions},
        table_members::invalid,
    },
};
use stator_aws::reader::{Member, Members, Shape, StringRule, Structure};
use stator_catalog::{CapacityUpdate, DistanceFunction, GlobalIndexSpec, IndexUpdate, KeyAttribute, VectorSchema};

const DIMENSIONS_MAX: usize = 4_096;
const FILTERS_MAX: usize = 18;

static VECTOR_ATTRIBUTE: Shape = Shape::Structure(&Structure {
    name: "VectorAttributeDefinition",
    members: &[Member::required("AttributeName", &Shape::String(StringRule::Length(1, 255)))],
});
static SCHEMA_ELEMENT: Structure = Structure {
    name: "SearchSchemaElement",
    members: &[
        Member::required("AttributeName", &Shape::ATTRIBUTE_NAME),
        Member::required("SearchSchemaElementType", &Shape::String(StringRule::Enum(&["HASH", "INLINE_FILTER"]))),
    ],
};

static SEARCH_SCHEMA: Shape = Shape::List { of: &Shape::Structure(&SCHEMA_ELEMENT), min: 1, max: usize::MAX };

/// The members shared by the `VectorIndex` and `CreateVectorIndexAction` structures.
const INDEX_MEMBERS: &[Member] = &[
    Member::required("IndexName", &Shape::NAME),
    Member::required("VectorAttribute", &VECTOR_ATTRIBUTE),
    Member::optional("SearchSchema", &SEARCH_SCHEMA),
    table_keys::PROJECTION,
    Member::required("Dimensions", &Shape::Long { min: Some(1), max: None }),
    Member::required("DistanceFunction", &Shape::String(StringRule::Enum(&["COSINE", "DOT_PRODUCT", "EUCLIDEAN"]))),
];

static INDEX: Structure = Structure { name: "VectorIndex", members: INDEX_MEMBERS };
static CREATE: Structure = Structure { name: "CreateVectorIndexAction", members: INDEX_MEMBERS };
static DELETE: Structure =
    Structure { name: "DeleteVectorIndexAction", members: &[Member::required("IndexName", &Shape::NAME)] };
static INDEX_UPDATE: Structure = Structure {
    name: "VectorIndexUpdate",
    members: &[
        Member::optional("Create", &Shape::Structure(&CREATE)),
        Member::optional("Delete", &Shape::Structure(&DELETE)),
    ],
};

/// The shape of `VectorIndexes`.
pub static INDEXES: Shape = Shape::list(&Shape::Structure(&INDEX));
pub(crate) static INDEX_UPDATES: Shape = Shape::list(&Shape::Structure(&INDEX_UPDATE));

/// Parses the `VectorIndexes` member of CreateTable.
pub(crate) fn indexes(members: Members<'_>, definitions: &Definitions<'_>) -> Result<Vec<GlobalIndexSpec>, ApiError> {
    let given = members.list("VectorIndexes").unwrap_or_default();
    if given.is_empty() && members.has("VectorIndexes") {
        return invalid("List of VectorIndexes is empty");
    }
    given.iter().filter_map(Members::of).map(|index| spec(index, definitions)).collect()
}

/// Parses the `VectorIndexUpdates` member of UpdateTable.
pub(crate) fn updates(members: Members<'_>) -> Result<Vec<IndexUpdate>, ApiError> {
    let Some(given) = members.list("VectorIndexUpdates") else { return Ok(Vec::new()) };
    if given.is_empty() {
        return invalid("List of VectorIndexUpdates is empty");
    }
    let definitions = Definitions::read(members)?;
    let update = |update: Members<'_>| match (update.structure("Create"), update.structure("Delete")) {
        (Some(create), None) => Ok(IndexUpdate::Create(spec(create, &definitions)?)),
        (None, Some(delete)) => Ok(IndexUpdate::DeleteVector { name: name(delete) }),
        (None, None) => invalid("One of VectorIndexUpdate.Create, VectorIndexUpdate.Delete must not be null"),
        (Some(_), Some(_)) => invalid("Only one of VectorIndexUpdate.Create, VectorIndexUpdate.Delete may not be null"),
    };
    given.iter().filter_map(Members::of).map(update).collect()
}

fn name(index: Members<'_>) -> String {
    index.text("IndexName").unwrap_or_default().to_owned()
}

/// Validates one vector index. `definitions` supplies the types of its key and filter attributes.
pub fn spec(index: Members<'_>, definitions: &Definitions<'_>) -> Result<GlobalIndexSpec, ApiError> {
    let (hash, filters) = search_schema(index, definitions)?;
    let dimensions =
        index.unsigned("Dimensions").and_then(|requested| usize::try_from(requested).ok()).unwrap_or(usize::MAX);
    if dimensions > DIMENSIONS_MAX {
        return invalid(format!("Dimensions must be between 1 and {DIMENSIONS_MAX}"));
    }
    let attribute = index.structure("VectorAttribute").and_then(|attribute| attribute.text("AttributeName"));
    let distance = match index.text("DistanceFunction") {
        Some("DOT_PRODUCT") => DistanceFunction::DotProduct,
        Some("EUCLIDEAN") => DistanceFunction::Euclidean,
        _ => DistanceFunction::Cosine,
    };
    let attribute = attribute.unwrap_or_default().to_owned();
    Ok(GlobalIndexSpec {
        name: name(index),
        hash,
        range: Vec::new(),
        vector: Some(VectorSchema { attribute, dimensions, distance, filters }),
        projection: table_keys::projection(index)?,
        capacity: CapacityUpdate::default(),
    })
}

/// A parsed `SearchSchema`: the index's partition key attribute, if any, and the attributes that a search may filter
/// by.
type SearchSchema = (Vec<KeyAttribute>, Vec<KeyAttribute>);

fn search_schema(index: Members<'_>, definitions: &Definitions<'_>) -> Result<SearchSchema, ApiError> {
    let (mut hash, mut filters): SearchSchema = Default::default();
    for element in index.list("SearchSchema").unwrap_or_default().iter().filter_map(Members::of) {
        let name = element.text("AttributeName").unwrap_or_default();
        let Ok(attribute) = definitions.attribute(name) else {
            return invalid("One element in SearchSchema is not defined in attribute definitions");
        };
        if hash.iter().chain(&filters).any(|other| other.name == name) {
            return invalid(format!("Duplicate attribute in SearchSchema: {name}"));
        }
        match element.text("SearchSchemaElementType") {
            Some("HASH") => hash.push(attribute),
            _ => filters.push(attribute),
        }
    }
    if hash.len() > 1 {
        return invalid("SearchSchema can have at most 1 HASH element");
    }
    if filters.len() > FILTERS_MAX {
        return invalid(format!("SearchSchema can have at most {FILTERS_MAX} INLINE_FILTER elements"));
    }
    Ok((hash, filters))
}
