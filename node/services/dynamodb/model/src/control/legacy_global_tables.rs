//! Operations of the discontinued global tables version 2017.11.29. Each has a fixed response, regardless of which
//! tables exist. Clients call DescribeGlobalTable to find out a table's version.

use crate::api::{ApiError, Operation};
use stator_aws::{
    reader::{self, Member, Members, Shape, StringRule, Structure},
    render::{List, Object},
};

const NAME: Member = Member::required("GlobalTableName", &Shape::NAME);
const REGION: Member = Member::required("RegionName", &Shape::TEXT);

static REPLICA: Structure = Structure { name: "Replica", members: &[Member::optional("RegionName", &Shape::TEXT)] };
static CREATE_INPUT: Structure = Structure {
    name: "CreateGlobalTableInput",
    members: &[NAME, Member::required("ReplicationGroup", &Shape::list(&Shape::Structure(&REPLICA)))],
};
static CREATE: Structure = Structure { name: "CreateReplicaAction", members: &[REGION] };
static DELETE: Structure = Structure { name: "DeleteReplicaAction", members: &[REGION] };
static REPLICA_UPDATE: Structure = Structure {
    name: "ReplicaUpdate",
    members: &[
        Member::optional("Create", &Shape::Structure(&CREATE)),
        Member::optional("Delete", &Shape::Structure(&DELETE)),
    ],
};
static UPDATE_INPUT: Structure = Structure {
    name: "UpdateGlobalTableInput",
    members: &[NAME, Member::required("ReplicaUpdates", &Shape::list(&Shape::Structure(&REPLICA_UPDATE)))],
};
static LIST_INPUT: Structure = Structure {
    name: "ListGlobalTablesInput",
    members: &[
        Member::optional("ExclusiveStartGlobalTableName", &Shape::NAME),
        Member::optional("Limit", &Shape::Integer { min: Some(1), max: None }),
        Member::optional("RegionName", &Shape::String(StringRule::Any)),
    ],
};
/// Input shape of the operations that always fail with `GlobalTableNotFoundException`. Only the table name is read.
static NAMED_INPUT: Structure = Structure { name: "DescribeGlobalTableInput", members: &[NAME] };

/// Writes the empty ListGlobalTables response, or returns the fixed error of any other legacy operation.
pub fn answer(operation: Operation, body: &[u8], out: &mut Vec<u8>) -> Result<(), ApiError> {
    let input = match operation {
        Operation::ListGlobalTables => &LIST_INPUT,
        Operation::CreateGlobalTable => &CREATE_INPUT,
        Operation::UpdateGlobalTable => &UPDATE_INPUT,
        _ => &NAMED_INPUT,
    };
    let request = reader::read(body, input)?;
    let members = request.members();
    let mut updates = members.list("ReplicaUpdates").unwrap_or_default().iter().filter_map(Members::of);
    if operation == Operation::ListGlobalTables {
        let mut body = Object::begin(out);
        List::begin(body.member("GlobalTables")).end();
        body.end();
        return Ok(());
    }
    if operation == Operation::CreateGlobalTable || updates.any(|update| update.has("Create")) {
        return Err(ApiError::validation(
            "One or more parameter values were invalid: DynamoDB global tables version 2017.11.29 is not supported. We \
             recommend using DynamoDB global tables version 2019.11.21, instead of version 2017.11.29 (Legacy).",
        ));
    }
    let name = members.text("GlobalTableName").unwrap_or_default();
    Err(ApiError::GlobalTableNotFound(format!("Global table with name: '{name}' does not exist.")))
}
