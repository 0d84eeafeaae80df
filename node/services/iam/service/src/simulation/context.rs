//! Turns the `ContextEntries` of a simulation into the input of policy decisions.

use super::SIMULATED_NAME;
use crate::request::Request;
use stator_aws::query::QueryError;
use stator_iam_model::api::{generated::ContextEntry, invalid_input};
use stator_policy::{Action, Caller, Context, Keys};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The keys whose values always follow from the caller or the resource.
const DERIVED_KEYS: [&str; 6] = [
    "aws:PrincipalAccount",
    "aws:PrincipalArn",
    "aws:PrincipalIsAWSService",
    "aws:PrincipalType",
    "aws:ResourceAccount",
    "aws:ViaAWSService",
];
/// The keys that a request can set only if it names no user or role.
const USER_KEYS: [&str; 2] = ["aws:userid", "aws:username"];
/// Maximum number of context entries, because each lookup of a key searches them all.
const ENTRIES_MAX: usize = 100;

/// The caller and condition keys of all simulated requests.
pub(super) struct SimulatedContext {
    caller: Caller,
    keys: Keys,
    now_ms: u64,
    is_secure: bool,
    region: String,
}

impl SimulatedContext {
    /// Without an entry, a request is made now, over TLS, in this region and from no known address.
    pub fn new(
        request: &Request<'_>,
        caller: Option<Caller>,
        entries: Vec<ContextEntry>,
    ) -> Result<SimulatedContext, QueryError> {
        if entries.len() > ENTRIES_MAX {
            return Err(invalid_input(format!("A simulation can have at most {ENTRIES_MAX} context entries.")));
        }
        let mut keys = Keys::default();
        for ContextEntry { context_key_name, context_key_values, .. } in entries {
            let name = context_key_name.ok_or_else(|| invalid_input("A context entry needs a ContextKeyName."))?;
            let is_in = |names: &[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(&name));
            if is_in(&DERIVED_KEYS) || caller.is_some() && is_in(&USER_KEYS) {
                return Err(invalid_input(format!(
                    "{name} cannot be a context entry, because it follows from an ARN."
                )));
            }
            keys = keys.with(&name, context_key_values.unwrap_or_default());
        }
        let value = |key: &str| keys.values(key).first().map(|text| text.to_string());
        let caller = caller.unwrap_or_else(|| {
            let name = value("aws:username").unwrap_or_else(|| SIMULATED_NAME.to_owned());
            Caller::user(request.account, &name).with_id(&value("aws:userid").unwrap_or_else(|| name.clone()))
        });
        let now_ms = match value("aws:currenttime").or_else(|| value("aws:epochtime")) {
            Some(text) => {
                read_time(&text).ok_or_else(|| invalid_input("A time must look like 2030-01-31T12:00:00Z."))?
            }
            None => request.now_ms,
        };
        let is_secure = value("aws:securetransport").is_none_or(|flag| flag.eq_ignore_ascii_case("true"));
        let own_region = request.catalog.identity().map(|identity| identity.region.clone());
        let region = value("aws:requestedregion").or(own_region).unwrap_or_default();
        Ok(SimulatedContext { caller, keys, now_ms, is_secure, region })
    }

    pub fn request<'a>(&'a self, action: Action<'a>, resource: &'a str) -> stator_policy::Request<'a> {
        let SimulatedContext { caller, keys, now_ms, is_secure, region } = self;
        let (now_ms, is_secure) = (*now_ms, *is_secure);
        // Without a source, `aws:SourceIp` comes from the keys.
        stator_policy::Request { caller, action, resource, now_ms, is_secure, source: None, region, context: keys }
    }
}

/// Reads seconds since 1970 or an RFC 3339 time, and returns milliseconds since 1970.
fn read_time(text: &str) -> Option<u64> {
    let date = || u64::try_from(OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp()).ok();
    text.parse::<u64>().ok().or_else(date)?.checked_mul(1_000)
}
