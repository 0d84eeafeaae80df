//! Validates that the key schemas, attribute definitions and indexes of a CreateTable request are consistent.

use crate::{
    api::ApiError,
    control::{global_indexes, table_members::invalid, vector_indexes},
};
use stator_aws::reader::{self, Member, Members, Shape, Structure};
use stator_catalog::{
    GlobalIndexSpec, INCLUDED_ATTRIBUTES_MAX, IndexProjection, KeyAttribute, KeySchema, LocalIndexSpec,
};
use stator_item::KeyType;
use std::collections::{BTreeMap, BTreeSet};

const LOCAL_INDEXES_MAX: usize = 5;
const PROJECTION_MEMBERS: &Structure = &Structure {
    name: "Projection",
    members: &[
        Member::optional("ProjectionType", &Shape::String(reader::StringRule::Enum(&["ALL", "INCLUDE", "KEYS_ONLY"]))),
        Member::optional(
            "NonKeyAttributes",
            &Shape::List { of: &Shape::String(reader::StringRule::Length(1, 255)), min: 1, max: 20 },
        ),
    ],
};

/// The `Projection` member of a local or global index.
pub(crate) const PROJECTION: Member = Member::required("Projection", &Shape::Structure(PROJECTION_MEMBERS));

/// The parsed `AttributeDefinitions` of a request or table.
pub struct Definitions<'a> {
    types: BTreeMap<&'a str, KeyType>,
    /// Attribute names in request order.
    names: Vec<&'a str>,
}

impl<'a> Definitions<'a> {
    pub(crate) fn read(members: Members<'a>) -> Result<Definitions<'a>, ApiError> {
        let (mut types, mut names) = (BTreeMap::new(), Vec::new());
        for definition in members.list("AttributeDefinitions").unwrap_or_default().iter().filter_map(Members::of) {
            let name = definition.text("AttributeName").unwrap_or_default();
            if let Some(key_type) = definition.text("AttributeType").and_then(KeyType::from_name)
                && types.insert(name, key_type).is_some()
            {
                return Err(ApiError::Validation(format!("Attribute Name is duplicated: {name}")));
            }
            names.push(name);
        }
        Ok(Definitions { types, names })
    }

    /// Returns the attribute definitions of an existing table.
    pub fn of(table: &'a stator_catalog::TableDescription) -> Definitions<'a> {
        let types: BTreeMap<_, _> =
            table.defined_attributes().map(|defined| (defined.name.as_str(), defined.key_type)).collect();
        Definitions { names: types.keys().copied().collect(), types }
    }

    /// Fails if any of the key attributes has no definition.
    pub(crate) fn check_defined(&self, keys: Vec<&str>) -> Result<(), ApiError> {
        if keys.iter().all(|name| self.types.contains_key(*name)) { Ok(()) } else { self.undefined(keys) }
    }

    fn undefined<T>(&self, keys: Vec<&str>) -> Result<T, ApiError> {
        invalid(format!(
            "Some index key attributes are not defined in AttributeDefinitions. Keys: {}, AttributeDefinitions: {}",
            format_java_list(keys),
            format_java_list(java_hash_order(self.names.clone()))
        ))
    }

    pub(crate) fn attribute(&self, name: &str) -> Result<KeyAttribute, ApiError> {
        match self.types.get(name) {
            Some(&key_type) => Ok(KeyAttribute { name: name.to_owned(), key_type }),
            None => self.undefined(vec![name]),
        }
    }

    /// Fails if an attribute is defined but not used by any key.
    fn check_used(&self, used: &BTreeSet<&str>, has_indexes: bool) -> Result<(), ApiError> {
        if self.types.len() == used.len() {
            return Ok(());
        }
        if !has_indexes {
            return invalid(
                "Number of attributes in KeySchema does not exactly match number of attributes defined in \
                 AttributeDefinitions",
            );
        }
        invalid(format!(
            "Some AttributeDefinitions are not used. AttributeDefinitions: {}, keys used: {}",
            format_java_list(self.types.keys().copied()),
            format_java_list(used.iter().copied())
        ))
    }
}

/// Formats names as Java prints a collection: `[a, b]`.
fn format_java_list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    format!("[{}]", names.into_iter().collect::<Vec<_>>().join(", "))
}

/// Sorts names into the iteration order of a Java `HashMap`, which some DynamoDB error messages use.
fn java_hash_order(mut names: Vec<&str>) -> Vec<&str> {
    // A Java `HashMap` has a power-of-two number of buckets, at least 16, with a load factor of at most 0.75.
    let buckets = (names.len() * 4).div_ceil(3).next_power_of_two().max(16) as u32;
    names.sort_by_cached_key(|name| {
        let hash = name.encode_utf16().fold(0u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(u32::from(unit)));
        (hash ^ (hash >> 16)) & (buckets - 1)
    });
    names
}

/// The attribute names in a key schema: the hash key and the optional range key.
struct Names<'a> {
    hash: &'a str,
    range: Option<&'a str>,
}

impl<'a> Names<'a> {
    fn read(members: Members<'a>) -> Result<Names<'a>, ApiError> {
        let mut elements = members.list("KeySchema").unwrap_or_default().iter().filter_map(Members::of);
        let mut next = |kind: &str, refusal: &str| match elements.next() {
            None => Ok(None),
            Some(element) if element.text("KeyType") == Some(kind) => Ok(element.text("AttributeName")),
            Some(_) => Err(ApiError::validation(refusal)),
        };
        let hash = next("HASH", "Invalid KeySchema: The first KeySchemaElement is not a HASH key type")?;
        let range = next("RANGE", "Invalid KeySchema: The second KeySchemaElement is not a RANGE key type")?;
        let hash = hash.unwrap_or_default();
        if range == Some(hash) {
            return Err(ApiError::validation(
                "Both the Hash Key and the Range Key element in the KeySchema have the same name",
            ));
        }
        Ok(Names { hash, range })
    }

    fn all(&self) -> Vec<&'a str> {
        [Some(self.hash), self.range].into_iter().flatten().collect()
    }
}

/// The key schema, local indexes and global indexes of a new table.
type Keys = (KeySchema, Vec<LocalIndexSpec>, Vec<GlobalIndexSpec>);

/// Parses and validates the key schema, local indexes and global indexes of a CreateTable request.
pub(crate) fn keys(members: Members<'_>) -> Result<Keys, ApiError> {
    let definitions = Definitions::read(members)?;
    // `KeySchema` is optional in the API model, because a replica of another account's table (`GlobalTableSourceArn`)
    // is created without it.
    if !members.has("KeySchema") {
        return Err(ApiError::validation(
            "No defined key schema. A key schema containing at least a hash key must be defined for all tables",
        ));
    }
    // Too few attribute definitions are reported before any other error in the key schema.
    let elements = members.list("KeySchema").unwrap_or_default().len();
    if !definitions.names.is_empty() && elements > definitions.names.len() {
        return Err(ApiError::validation("Invalid KeySchema: Some index key attribute have no definition"));
    }
    let table = Names::read(members)?;
    let given: Vec<Members<'_>> =
        members.list("LocalSecondaryIndexes").unwrap_or_default().iter().filter_map(Members::of).collect();
    if given.is_empty() && members.has("LocalSecondaryIndexes") {
        return invalid("List of LocalSecondaryIndexes is empty");
    }
    let has_global = members.has("GlobalSecondaryIndexes") || members.has("VectorIndexes");
    definitions.check_defined(table.all())?;
    let range = table.range.map(|range| definitions.attribute(range)).transpose()?;
    let key = KeySchema { hash: definitions.attribute(table.hash)?, range };

    let mut used: BTreeSet<&str> = [Some(table.hash), table.range].into_iter().flatten().collect();
    let mut indexes: Vec<LocalIndexSpec> = Vec::new();
    for index in &given {
        let spec = local_index(*index, &table, &definitions)?;
        if indexes.iter().any(|other| other.name == spec.name) {
            return invalid(format!("Duplicate index name: {}", spec.name));
        }
        used.extend(Names::read(*index)?.range);
        indexes.push(spec);
    }
    if indexes.len() > LOCAL_INDEXES_MAX {
        return invalid(format!("Number of LocalSecondaryIndexes exceeds per-table limit of {LOCAL_INDEXES_MAX}"));
    }
    let mut global = global_indexes::indexes(members, &definitions)?;
    let included = included_count(&indexes, &global);
    for spec in vector_indexes::indexes(members, &definitions)? {
        if global.iter().any(|other| other.name == spec.name) {
            return invalid(format!("Duplicate index name: {}", spec.name));
        }
        global.push(spec);
    }
    for spec in &global {
        if indexes.iter().any(|other| other.name == spec.name) {
            return invalid(format!("Duplicate index name: {}", spec.name));
        }
        let filters = spec.vector.iter().flat_map(|vector| &vector.filters);
        used.extend(spec.hash.iter().chain(&spec.range).chain(filters).map(|attribute| attribute.name.as_str()));
    }
    if included > INCLUDED_ATTRIBUTES_MAX {
        return invalid(format!(
            "Number of NonKeyAttributes over all indexes of a table exceeds the limit of {INCLUDED_ATTRIBUTES_MAX}: \
             {included}"
        ));
    }
    definitions.check_used(&used, !indexes.is_empty() || has_global)?;
    Ok((key, indexes, global))
}

/// Counts the `NonKeyAttributes` of all indexes. An attribute that two indexes project counts twice.
fn included_count(local: &[LocalIndexSpec], global: &[GlobalIndexSpec]) -> usize {
    let projections = local.iter().map(|index| &index.projection).chain(global.iter().map(|index| &index.projection));
    projections.map(|projection| projection.included().len()).sum()
}

fn local_index(
    members: Members<'_>,
    table: &Names<'_>,
    definitions: &Definitions<'_>,
) -> Result<LocalIndexSpec, ApiError> {
    let name = members.text("IndexName").unwrap_or_default();
    if table.range.is_none() {
        return invalid(
            "Table KeySchema does not have a range key, which is required when specifying a LocalSecondaryIndex",
        );
    }
    let key = Names::read(members)?;
    definitions.check_defined(key.all())?;
    let Some(range) = key.range else {
        return invalid(format!("Index KeySchema does not have a range key for index: {name}"));
    };
    if key.hash != table.hash {
        return invalid(format!(
            "Index KeySchema does not have the same leading hash key as table KeySchema for index: {name}. index hash \
             key: {}, table hash key: {}",
            key.hash, table.hash
        ));
    }
    let projection = projection(members)?;
    Ok(LocalIndexSpec { name: name.to_owned(), range: definitions.attribute(range)?, projection })
}

/// Reads and validates an index's `Projection`.
pub fn projection(index: Members<'_>) -> Result<IndexProjection, ApiError> {
    let Some(projection) = index.structure("Projection") else {
        return invalid("Unknown ProjectionType: null");
    };
    let kind = projection.text("ProjectionType");
    let mut included: Vec<String> = Vec::new();
    for name in projection.list("NonKeyAttributes").unwrap_or_default().iter().filter_map(|name| name.as_str()) {
        if included.iter().any(|other| other == name) {
            return invalid(format!("Duplicate attribute in NonKeyAttributes: {name}"));
        }
        included.push(name.to_owned());
    }
    match (kind, included.is_empty()) {
        (Some("INCLUDE"), false) => Ok(IndexProjection::Include(included)),
        (Some("INCLUDE"), true) => invalid("ProjectionType is INCLUDE, but NonKeyAttributes is not specified"),
        (Some(kind), false) => invalid(format!("ProjectionType is {kind}, but NonKeyAttributes is specified")),
        (Some("KEYS_ONLY"), true) => Ok(IndexProjection::KeysOnly),
        (Some("ALL"), true) => Ok(IndexProjection::All),
        (kind, _) => invalid(format!("Unknown ProjectionType: {}", kind.unwrap_or("null"))),
    }
}

#[cfg(test)]
mod tests {
    use super::java_hash_order;

    /// The expected order was observed in a DynamoDB response.
    #[test]
    fn attribute_names_are_sorted_in_java_hash_map_order() {
        let expected = [
            "status_message",
            "metadata",
            "description",
            "created_at",
            "access_count",
            "external_id",
            "type",
            "size",
            "updated_at",
            "name",
            "id",
            "linked_to",
            "status",
        ];
        let mut given = expected;
        // Names in the same hash bucket keep their input order, so `description` stays before `created_at`.
        given.rotate_left(7);
        assert_eq!(java_hash_order(given.into()), expected);
        assert!(java_hash_order(Vec::new()).is_empty());
    }
}
