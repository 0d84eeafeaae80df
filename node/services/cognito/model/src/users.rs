//! The items of the table [`USERS`](crate::state::USERS). `docs/design/user-pools.md` describes their layout.

use crate::state::{SignInNames, UserPool};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use stator_catalog::{Secret, SystemTable};
use stator_format::Record;
use stator_item::{Item, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The start of the range key of a user's item. The username follows.
pub const USER_PREFIX: &str = "u/";
/// The attribute with a text that each write of an item changes.
pub const VERSION: &str = "v";
/// The attribute with an item's encoded record.
pub const RECORD: &str = "d";

const HOUR_MS: u64 = 3_600_000;

pub const EMAIL: &str = "email";
pub const EMAIL_VERIFIED: &str = "email_verified";
pub const PREFERRED_USERNAME: &str = "preferred_username";

/// A user's attributes by name.
pub type Attributes = BTreeMap<String, String>;

stator_format::first_version!(1, User => "user of a user pool", Claim => "alias of a user");

/// A user. Times are in milliseconds since the Unix epoch.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct User {
    /// In lower case, unless the pool is case-sensitive.
    pub username: String,
    /// Distinguishes the user from earlier ones with this name.
    pub sub: String,
    /// All but `sub`.
    pub attributes: Attributes,
    pub status: Status,
    pub is_disabled: bool,
    pub created_ms: u64,
    pub modified_ms: u64,
    pub password: Password,
    /// The ids of the user's groups, including deleted ones.
    pub groups: BTreeSet<u64>,
    /// Counts global sign-outs. A session is valid while this has the value from its start.
    pub sign_outs: u64,
    /// The consecutive sign-ins with a wrong password.
    pub failures: u32,
    pub last_failure_ms: u64,
    /// The latest unused code for each purpose.
    pub codes: BTreeMap<Purpose, Code>,
    pub codes_sent: HourlyCount,
    pub wrong_codes: HourlyCount,
    pub sign_ins: HourlyCount,
}

/// `UserStatus`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Status {
    #[default]
    Unconfirmed,
    Confirmed,
    ResetRequired,
    ForceChangePassword,
}

impl Status {
    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Status::Unconfirmed => "UNCONFIRMED",
            Status::Confirmed => "CONFIRMED",
            Status::ResetRequired => "RESET_REQUIRED",
            Status::ForceChangePassword => "FORCE_CHANGE_PASSWORD",
        }
    }
}

/// What is stored of a password.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Password {
    /// SRP's salt. It also identifies the password in challenges.
    pub salt: [u8; 16],
    /// SRP's verifier, encrypted with the pool's secret.
    pub sealed_verifier: Secret<Vec<u8>>,
    /// The end of a temporary password.
    pub expires_ms: Option<u64>,
}

/// What a code allows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Purpose {
    ConfirmSignUp,
    ResetPassword,
    VerifyEmail,
}

/// A code that was sent by email.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Code {
    /// The code's HMAC with the pool's secret.
    pub digest: Secret<[u8; 32]>,
    /// The address that got the code.
    pub email: String,
    pub wrong_guesses: u32,
    pub expires_ms: u64,
}

/// Returns whether a stored time is too far ahead for the difference between nodes, so that a clock has been corrected
/// since. A limit that counts from it would last for the size of the error.
pub fn is_in_future(stored_ms: u64, now_ms: u64) -> bool {
    stored_ms > now_ms + 60_000
}

/// Counts events in the hour that starts with the first.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct HourlyCount {
    end_ms: u64,
    count: u32,
}

impl HourlyCount {
    /// Returns the count of the current hour.
    pub fn get(self, now_ms: u64) -> u32 {
        let is_current = now_ms < self.end_ms && !is_in_future(self.end_ms.saturating_sub(HOUR_MS), now_ms);
        if is_current { self.count } else { 0 }
    }

    /// Counts an event.
    pub fn add(&mut self, now_ms: u64) {
        if self.get(now_ms) == 0 {
            *self = HourlyCount { end_ms: now_ms + HOUR_MS, count: 0 };
        }
        self.count = self.count.saturating_add(1);
    }
}

/// Names the user who last claimed an alias. It counts only if that user [has the alias](User::aliases).
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Claim(pub String);

impl SignInNames {
    /// Returns the form in which a username or alias is stored and compared.
    pub fn normalize(self, name: &str) -> String {
        if self.is_case_sensitive == Some(false) { name.to_lowercase() } else { name.to_owned() }
    }
}

impl User {
    /// Returns the email address, whether verified or not.
    pub fn email(&self) -> Option<&str> {
        self.attributes.get(EMAIL).map(String::as_str)
    }

    /// Returns the email address if it is verified.
    pub fn verified_email(&self) -> Option<&str> {
        self.email().filter(|_| self.attributes.get(EMAIL_VERIFIED).is_some_and(|flag| flag == "true"))
    }

    /// Returns the normalized names that only this user may have.
    pub fn aliases(&self, names: SignInNames) -> BTreeSet<String> {
        let preferred = self.attributes.get(PREFERRED_USERNAME).map(String::as_str);
        let aliases = [
            self.email().filter(|_| names.email_is_username),
            self.verified_email().filter(|_| names.email_is_alias),
            preferred.filter(|_| names.preferred_username_is_alias),
            // Otherwise a new username could hide another user's alias.
            Some(self.username.as_str()).filter(|_| names.preferred_username_is_alias),
        ];
        aliases.into_iter().flatten().map(|alias| names.normalize(alias)).collect()
    }
}

/// Returns the range key of a user's item.
pub fn user_key(username: &str) -> String {
    format!("{USER_PREFIX}{username}")
}

/// Returns the range key of an alias's [`Claim`]. It is a hash, because an alias can be longer than a key.
pub fn alias_key(alias: &str) -> String {
    format!("a/{}", URL_SAFE_NO_PAD.encode(Sha256::digest(alias)))
}

/// Returns the value of the attribute [`RECORD`].
pub fn record_value(record: &impl Record) -> Value {
    Value::Binary(stator_format::encode(record, 1_024).into())
}

/// Decodes an item's record, if it has one.
pub fn record_of<T: Record>(item: &Item) -> Result<Option<T>, stator_format::FormatError> {
    if let Some(Value::Binary(bytes)) = item.get(RECORD) { stator_format::decode(bytes).map(Some) } else { Ok(None) }
}

/// Returns whether an item is a user. All other items can be derived from those, or are temporary.
pub fn is_backed_up(item: &Item) -> bool {
    let is_user = matches!(item.get(SystemTable::RANGE), Some(Value::String(key)) if key.starts_with(USER_PREFIX));
    is_user && item.contains_key(RECORD)
}

/// Returns the id of an item's pool.
pub fn pool_of(item: &Item) -> Option<&str> {
    if let Some(Value::String(id)) = item.get(SystemTable::HASH) { Some(id) } else { None }
}

/// Returns the items that restore a user from a backup, or `None` if the user's item is damaged. The user's codes are
/// left out, because they may have been used since.
pub fn restored_items(pool: &UserPool, mut item: Item) -> Option<Vec<Item>> {
    let user = User { codes: BTreeMap::new(), ..record_of(&item).ok()?? };
    item.insert(RECORD.to_owned(), record_value(&user));
    let claim = |alias: String| {
        let mut claim = item.clone();
        claim.insert(SystemTable::RANGE.to_owned(), Value::String(alias_key(&alias)));
        claim.insert(RECORD.to_owned(), record_value(&Claim(user.username.clone())));
        claim
    };
    let mut items: Vec<Item> = user.aliases(pool.names).into_iter().map(claim).collect();
    items.push(item);
    Some(items)
}
