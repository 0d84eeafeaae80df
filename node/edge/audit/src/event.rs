//! One thing that somebody did or was refused, and its JSON.

use crate::settings::Settings;
use serde_json::{Value, json};
use stator_environment::Environment;
use stator_item::Uuid;
use std::net::IpAddr;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The service of what AWS does not have: administration, joins, the log itself.
pub const STATOR: &str = "stator";
/// The error of a call whose caller left before its end. It may have had its effect.
pub const OUTCOME_UNKNOWN: &str = "OutcomeUnknown";
/// Longest text that a caller has chosen.
const TEXT_BYTES_MAX: usize = 512;
/// Names of operations that change nothing begin with one of these.
const READING: [&str; 11] =
    ["Describe", "Get", "List", "Filter", "Find", "Status", "Tail", "Insights", "Authority", "Digests", "Discover"];

/// Who acted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Identity {
    /// The node itself.
    #[default]
    Node,
    /// Who has signed with this key. The ARN is empty if the key has gone since.
    Signed { arn: String, access_key: String },
    /// Who has the token in the data directory.
    Operator,
    /// Who has a join secret or a region secret.
    Invited,
    /// Signatures are not verified.
    Anyone,
    /// Who has proved nothing, with the key of the cluster that he has named.
    Stranger(Option<String>),
}

#[derive(Clone, Debug, Default)]
pub struct Event {
    pub identity: Identity,
    /// As signatures name it, or [`STATOR`].
    pub service: &'static str,
    pub name: String,
    /// Of an operation on items, whether it writes; `None`: it is management.
    pub writes_items: Option<bool>,
    pub address: Option<IpAddr>,
    pub user_agent: Option<String>,
    pub request_id: Option<String>,
    pub error_code: Option<String>,
    pub error_message: Option<String>,
    pub parameters: Value,
    pub response: Value,
    /// ARNs.
    pub tables: Vec<String>,
}

/// The beginning of a text that a caller has chosen.
pub fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

impl Event {
    /// What the node does by itself.
    pub fn own(name: &str, parameters: Value) -> Event {
        Event { service: STATOR, name: name.to_owned(), parameters, ..Event::default() }
    }

    /// An object of JSON. `left_out`: so many refusals of its kind were not recorded since the last one.
    pub(crate) fn json(self, left_out: u64, settings: &Settings, environment: &Environment) -> String {
        let (account, is_management) = (&settings.account_id, self.writes_items.is_none());
        let time = OffsetDateTime::from_unix_timestamp((environment.clock.wall_ms() / 1_000) as i64).ok();
        let source = if self.service == STATOR { STATOR.to_owned() } else { format!("{}.amazonaws.com", self.service) };
        let writes = self.writes_items.unwrap_or_else(|| !READING.iter().any(|verb| self.name.starts_with(verb)));
        let table = |arn| json!({ "accountId": account, "type": "AWS::DynamoDB::Table", "ARN": arn });
        let mut all = json!({
            "eventVersion": "1.08",
            "eventTime": time.and_then(|time| time.format(&Rfc3339).ok()),
            "eventSource": source,
            "eventName": shortened(&self.name),
            "eventID": Uuid::random(environment.random.next_u128()).to_string(),
            "eventType": if self.identity == Identity::Node { "AwsServiceEvent" } else { "AwsApiCall" },
            "eventCategory": if is_management { "Management" } else { "Data" },
            "managementEvent": is_management,
            "readOnly": !writes,
            "awsRegion": settings.region,
            "recipientAccountId": account,
            "node": settings.node,
        });
        all["userIdentity"] = self.identity.json(account);
        all["resources"] = self.tables.iter().map(table).collect();
        all["requestParameters"] = self.parameters;
        all["responseElements"] = self.response;
        for (name, text) in [
            ("apiVersion", (self.service == "dynamodb").then(|| "2012-08-10".to_owned())),
            ("sourceIPAddress", self.address.map(|address| address.to_canonical().to_string())),
            ("userAgent", self.user_agent),
            ("requestID", self.request_id),
            ("errorCode", self.error_code),
            ("errorMessage", self.error_message),
        ] {
            if let Some(text) = text {
                all[name] = shortened(&text).into();
            }
        }
        if left_out > 0 {
            all["additionalEventData"] = json!({ "leftOut": left_out });
        }
        all.to_string()
    }
}

impl Identity {
    fn json(&self, account: &str) -> Value {
        match self {
            Identity::Node => json!({ "type": "AWSService", "invokedBy": STATOR }),
            Identity::Operator => json!({ "type": "Operator" }),
            Identity::Invited => json!({ "type": "Invited" }),
            Identity::Anyone | Identity::Stranger(None) => json!({ "type": "Unknown" }),
            Identity::Stranger(Some(named)) => json!({ "type": "Unknown", "accessKeyId": named }),
            Identity::Signed { arn, access_key } => {
                let path: Vec<&str> = arn.splitn(6, ':').last().unwrap_or_default().split('/').collect();
                let mut all = match path[..] {
                    ["root"] => json!({ "type": "Root", "principalId": account }),
                    ["user", name] => json!({ "type": "IAMUser", "principalId": name, "userName": name }),
                    ["assumed-role", role, session] => json!({
                        "type": "AssumedRole", "principalId": format!("{role}:{session}"),
                        "sessionContext": { "sessionIssuer": { "type": "Role", "accountId": account, "userName": role } },
                    }),
                    _ => json!({ "type": "Unknown" }),
                };
                (all["arn"], all["accountId"], all["accessKeyId"]) = (json!(arn), json!(account), json!(access_key));
                all
            }
        }
    }
}
