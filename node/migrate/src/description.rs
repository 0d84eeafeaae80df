//! Reads a DescribeTable response, and builds the CreateTable request for a copy of the table.

use crate::Error;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

const LOCAL_INDEXES: &str = "LocalSecondaryIndexes";
const INDEX_LISTS: [&str; 3] = [LOCAL_INDEXES, "GlobalSecondaryIndexes", "VectorIndexes"];
/// The members that an index's description has in common with its definition in CreateTable.
const INDEX_MEMBERS: [&str; 7] =
    ["IndexName", "KeySchema", "Projection", "VectorAttribute", "SearchSchema", "Dimensions", "DistanceFunction"];
/// The read and write units per second that a new on-demand table supports (Amazon DynamoDB Developer Guide,
/// "Understanding DynamoDB warm throughput").
pub const DEFAULT_WARM_UNITS: [u64; 2] = [12_000, 4_000];

/// The properties of each index that decide which queries it answers and what they return, by the index's name.
pub type Indexes = BTreeMap<String, Value>;

pub struct Description {
    /// Changes if the table is deleted and created again.
    pub id: String,
    /// The names of the partition key and of the sort key, if there is one.
    pub key_names: Vec<String>,
    /// The `Table` member of the response.
    pub table: Value,
}

pub fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl Description {
    /// Returns `None` if the table has no partition key.
    pub fn parse(table: &Value) -> Option<Description> {
        let key_name = |kind: &str| {
            let element = list(&table["KeySchema"]).find(|element| element["KeyType"] == kind)?;
            element["AttributeName"].as_str().map(str::to_owned)
        };
        let key_names = [key_name("HASH")?].into_iter().chain(key_name("RANGE")).collect();
        // Not every implementation of DynamoDB returns a `TableId`.
        let unique = table.get("TableId").unwrap_or(&table["CreationDateTime"]);
        Some(Description { id: json!([table["TableArn"], unique]).to_string(), key_names, table: table.clone() })
    }

    pub fn arn(&self) -> &str {
        self.table["TableArn"].as_str().unwrap_or_default()
    }

    /// Formats the names and types of the key attributes, such as `device:S,time:N`.
    fn key_schema(&self) -> String {
        self.key_names.iter().map(|name| self.typed(name)).collect::<Vec<_>>().join(",")
    }

    fn typed(&self, name: &str) -> String {
        let definition = list(&self.table["AttributeDefinitions"]).find(|of| of["AttributeName"] == name);
        format!("{name}:{}", definition.and_then(|of| of["AttributeType"].as_str()).unwrap_or_default())
    }

    /// Fails unless `target` is another table with the same key schema, and with indexes that fit.
    pub fn check_target(&self, target: &Description) -> Result<(), Error> {
        if self.id == target.id {
            return Err(Error::Precondition(format!(
                "the source and the target are the same table, {}. Check --source-endpoint, whose default is \
                 AWS_ENDPOINT_URL",
                self.arn()
            )));
        }
        let (expected, found) = (self.key_schema(), target.key_schema());
        if expected == found {
            return self.check_indexes(target);
        }
        Err(Error::Precondition(format!(
            "the target table has the key {found}, but the source has {expected}: delete the target table, or choose \
             another one with --target-table"
        )))
    }

    /// Fails if the tables have different indexes of the same name, or different local indexes. Other indexes may be
    /// missing from either, because they can be added and deleted at any time.
    pub fn check_indexes(&self, target: &Description) -> Result<(), Error> {
        let (expected, found) = (self.indexes(), target.indexes());
        for name in expected.keys().chain(found.keys()) {
            let is_local =
                [&expected, &found].iter().any(|all| all.get(name).is_some_and(|of| of["kind"] == LOCAL_INDEXES));
            let problem = match (expected.get(name), found.get(name)) {
                (Some(expected), Some(found)) if expected != found => {
                    let mut properties = expected.as_object().into_iter().flatten();
                    let Some((property, value)) = properties.find(|(name, value)| found[*name] != **value) else {
                        continue;
                    };
                    format!("has the {property} {}, but the source's has {value}", found[property])
                }
                (Some(_), None) if is_local => "is missing".to_owned(),
                (None, Some(_)) if is_local => "does not exist in the source".to_owned(),
                _ => continue,
            };
            let advice = match is_local {
                true => "A local index cannot be added or changed later, so delete the target table",
                false => "Delete that index or create it as in the source",
            };
            return Err(Error::Precondition(format!(
                "the target table's index {name} {problem}. {advice}, and run the same command again"
            )));
        }
        Ok(())
    }

    /// Returns the names of this table's indexes that `target` lacks.
    pub fn missing_indexes(&self, target: &Description) -> Vec<String> {
        let found = target.indexes();
        self.indexes().into_keys().filter(|name| !found.contains_key(name)).collect()
    }

    /// Returns the ARN of the table's stream, if it is enabled.
    pub fn stream_arn(&self) -> Option<&str> {
        self.table["LatestStreamArn"].as_str().filter(|_| self.table["StreamSpecification"]["StreamEnabled"] == true)
    }

    fn indexes_in(&self, member: &str) -> Vec<&Value> {
        list(&self.table[member]).filter(|index| index["IndexStatus"] != "DELETING").collect()
    }

    pub fn indexes(&self) -> Indexes {
        let indexes = INDEX_LISTS.iter().flat_map(|kind| self.indexes_in(kind).into_iter().map(move |of| (*kind, of)));
        indexes
            .filter_map(|(kind, of)| Some((of["IndexName"].as_str()?.to_owned(), self.properties(kind, of))))
            .collect()
    }

    /// Returns an index's properties in a form that is equal for equal indexes, whichever endpoint describes them.
    fn properties(&self, kind: &str, index: &Value) -> Value {
        let elements = |schema: &str, role: &str| {
            let element = |of: &Value| {
                let (role, name) = (of[role].as_str().unwrap_or_default(), of["AttributeName"].as_str());
                (role.to_owned(), self.typed(name.unwrap_or_default()))
            };
            list(&index[schema]).map(element).collect::<Vec<_>>()
        };
        // The order matters only among the attributes of the partition key, and among those of the sort key.
        let mut keys = elements("KeySchema", "KeyType");
        keys.sort_by(|one, other| one.0.cmp(&other.0));
        let projected: BTreeSet<&str> =
            list(&index["Projection"]["NonKeyAttributes"]).filter_map(Value::as_str).collect();
        json!({
            "kind": kind,
            "key": keys,
            "projection type": index["Projection"]["ProjectionType"],
            "projected attributes": projected,
            "search schema": BTreeSet::from_iter(elements("SearchSchema", "SearchSchemaElementType")),
            "vector": pick(index, &["VectorAttribute", "Dimensions", "DistanceFunction"]),
        })
    }

    /// Returns the provisioned read capacity, or `None` for an on-demand table.
    fn provisioned_read_units(&self) -> Option<u64> {
        let is_on_demand = self.table["BillingModeSummary"]["BillingMode"] == "PAY_PER_REQUEST";
        self.table["ProvisionedThroughput"]["ReadCapacityUnits"].as_u64().filter(|units| *units > 0 && !is_on_demand)
    }

    /// Returns half of the read units per second that the table can serve, which leaves the rest to its application.
    pub fn default_read_capacity(&self) -> u64 {
        let warm = self.table["WarmThroughput"]["ReadUnitsPerSecond"].as_u64().unwrap_or(DEFAULT_WARM_UNITS[0]);
        let maximum = self.table["OnDemandThroughput"]["MaxReadRequestUnits"].as_u64().filter(|units| *units > 0);
        self.provisioned_read_units().unwrap_or(maximum.map_or(warm, |maximum| maximum.min(warm))).div_ceil(2)
    }

    /// Builds a CreateTable request with this table's keys, indexes, billing mode, capacity and class.
    pub fn create_request(&self, name: &str) -> Value {
        let is_provisioned = self.provisioned_read_units().is_some();
        let throughput = |of: &Value| pick(&of["ProvisionedThroughput"], &["ReadCapacityUnits", "WriteCapacityUnits"]);
        let mut request = json!({ "TableName": name, "KeySchema": self.table["KeySchema"] });
        request["BillingMode"] = json!(if is_provisioned { "PROVISIONED" } else { "PAY_PER_REQUEST" });
        if is_provisioned {
            request["ProvisionedThroughput"] = throughput(&self.table);
        }
        if let Some(class) = self.table["TableClassSummary"].get("TableClass") {
            request["TableClass"] = class.clone();
        }
        let mut key_elements: Vec<&Value> = list(&self.table["KeySchema"]).collect();
        for member in INDEX_LISTS {
            let mut definitions = Vec::new();
            for index in self.indexes_in(member) {
                let mut definition = pick(index, &INDEX_MEMBERS);
                if is_provisioned && member == "GlobalSecondaryIndexes" {
                    definition["ProvisionedThroughput"] = throughput(index);
                }
                key_elements.extend(list(&index["KeySchema"]).chain(list(&index["SearchSchema"])));
                definitions.push(definition);
            }
            if !definitions.is_empty() {
                request[member] = definitions.into();
            }
        }
        // CreateTable rejects unused definitions, such as those of an index that is being deleted.
        let is_used = |of: &&Value| key_elements.iter().any(|element| element["AttributeName"] == of["AttributeName"]);
        request["AttributeDefinitions"] = list(&self.table["AttributeDefinitions"]).filter(is_used).cloned().collect();
        request
    }
}

/// Returns an object with only the given members of `object`.
fn pick(object: &Value, members: &[&str]) -> Value {
    let picked = members.iter().filter_map(|member| Some(((*member).to_owned(), object.get(member)?.clone())));
    Value::Object(picked.collect::<Map<String, Value>>())
}
