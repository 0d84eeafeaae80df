//! Reads and writes the items of a pool. Every read is strongly consistent, and every write is conditional on the
//! item's version. `docs/design/user-pools.md` explains why an alias has one owner without a transaction.

use crate::{
    api::{Answer, generated::errors, user_not_found},
    operations::Context,
    unavailable,
};
use serde::{Deserialize, Serialize};
use stator_aws::ErrorResponse;
use stator_catalog::SystemTable;
use stator_cluster::{Consistency, Deadline, system_tables::text};
use stator_cognito_model::{
    state::{SESSIONS, USERS},
    users::{
        Claim, EMAIL_VERIFIED, HourlyCount, RECORD, USER_PREFIX, User, VERSION, alias_key, record_of, record_value,
        user_key,
    },
};
use stator_expression::{Comparator, Condition, Operand, Path, RangeCondition, Test};
use stator_format::Record;
use stator_item::{Item, Number, TableId, Value};
use stator_mutants::Mutant;
use std::{collections::BTreeSet, time::Duration};

/// The time to live of the item that stands for a user who is being created.
const PLACEHOLDER_MS: u64 = 3_600_000;
/// The longest random pause after a conflict. It keeps two requests from retrying in step.
const RETRY_DELAY_MS_MAX: u64 = 40;

/// An item as it was read. It need not exist.
pub(crate) struct Row<T> {
    table: SystemTable,
    key: String,
    version: Option<String>,
    pub record: Option<T>,
}

async fn table_id(cx: &Context<'_>, table: SystemTable) -> Answer<TableId> {
    cx.cognito.items.table(table, cx.cognito.deadline()).await.map_err(unavailable)
}

impl<T: Record> Row<T> {
    /// Returns a row whose write succeeds only if the item does not exist.
    pub fn absent(table: SystemTable, key: String) -> Row<T> {
        Row { table, key, version: None, record: None }
    }

    pub async fn read(cx: &Context<'_>, table: SystemTable, key: String) -> Answer<Row<T>> {
        let id = table_id(cx, table).await?;
        let item = cx.cognito.items.get(id, (&cx.pool.id, &key), cx.cognito.deadline()).await;
        let item = item.map_err(unavailable)?.unwrap_or_default();
        let (version, record) = (text(&item, VERSION).map(str::to_owned), record_of(&item).map_err(unavailable)?);
        Ok(Row { table, key, version, record })
    }

    fn exists(&self) -> bool {
        self.version.is_some()
    }

    fn is_unchanged(&self) -> Option<Condition> {
        let path = Path::attribute(VERSION);
        Some(Condition::test(match self.version.clone().map(Value::String) {
            Some(version) => Test::Compare(Comparator::Equal, Operand::Path(path), Operand::Value(version)),
            None => Test::NotExists(path),
        }))
    }

    /// Stores `record` with a new version. Returns `false` if the item has changed since it was read.
    pub async fn write(&mut self, cx: &Context<'_>, expires_ms: Option<u64>) -> Answer<bool> {
        let (id, version) = (table_id(cx, self.table).await?, hex::encode(cx.cognito.random::<12>()));
        let attributes = [
            (VERSION, Some(Value::String(version.clone()))),
            (RECORD, self.record.as_ref().map(record_value)),
            (SystemTable::EXPIRES, expires_ms.map(|ms| Value::Number(Number::from_u64(ms.div_ceil(1_000))))),
        ];
        let item: Item = attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        let (key, deadline) = ((&*cx.pool.id, &*self.key), cx.cognito.deadline());
        let is_written = cx.cognito.items.put_if(id, key, item, self.is_unchanged(), deadline).await;
        let is_written = is_written.map_err(unavailable)?;
        if is_written {
            self.version = Some(version);
        }
        Ok(is_written)
    }

    /// Deletes the item. Returns `false` if it has changed since it was read.
    pub async fn delete(&self, cx: &Context<'_>) -> Answer<bool> {
        let (id, key) = (table_id(cx, self.table).await?, (&*cx.pool.id, &*self.key));
        cx.cognito.items.delete(id, key, self.is_unchanged(), cx.cognito.deadline()).await.map_err(unavailable)
    }
}

/// Returns the error for a request that concurrent changes have prevented. Clients retry after it.
pub(crate) fn conflict() -> ErrorResponse {
    errors::TOO_MANY_REQUESTS.response("Too many requests change this user at once: try again.")
}

/// Waits before the next attempt after a conflict. Fails once `deadline` has passed.
pub(crate) async fn pause(cx: &Context<'_>, deadline: Deadline) -> Answer<()> {
    let environment = &cx.cognito.environment;
    if environment.clock.elapsed() >= deadline.0 {
        return Err(conflict());
    }
    environment.sleep(Duration::from_millis(environment.random.next_u64() % RETRY_DELAY_MS_MAX)).await;
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Counter(HourlyCount);

stator_format::first_version!(1, Counter => "counter of a user pool");

/// Counts an event. Returns `false` instead if the counter with this name has reached `max` in its hour.
pub(crate) async fn count(cx: &Context<'_>, name: &str, max: u32) -> Answer<bool> {
    let deadline = cx.cognito.deadline();
    loop {
        let (mut row, now_ms) = (Row::<Counter>::read(cx, SESSIONS, format!("n/{name}")).await?, cx.now_ms());
        let Counter(count) = row.record.get_or_insert_default();
        if count.get(now_ms) >= max {
            return Ok(false);
        }
        count.add(now_ms);
        if row.write(cx, Some(now_ms + 3_600_000)).await? {
            return Ok(true);
        }
        pause(cx, deadline).await?;
    }
}

async fn read_user(cx: &Context<'_>, username: &str) -> Answer<Row<User>> {
    Row::read(cx, USERS, user_key(username)).await
}

async fn write_user(cx: &Context<'_>, row: &mut Row<User>) -> Answer<bool> {
    let expires_ms = row.record.is_none().then(|| cx.now_ms() + PLACEHOLDER_MS);
    row.write(cx, expires_ms).await
}

/// Returns the user with exactly this username.
pub(crate) async fn get(cx: &Context<'_>, username: &str) -> Answer<Option<User>> {
    Ok(read_user(cx, username).await?.record)
}

/// Returns the user with this username or alias.
pub(crate) async fn find(cx: &Context<'_>, name: &str) -> Answer<Option<User>> {
    let name = cx.pool.names.normalize(name);
    if name.len() <= crate::api::USERNAME_BYTES_MAX
        && let Some(user) = get(cx, &name).await?
    {
        return Ok(Some(user));
    }
    let Some(Claim(owner)) = Row::read(cx, USERS, alias_key(&name)).await?.record else { return Ok(None) };
    Ok(get(cx, &owner).await?.filter(|user| user.aliases(cx.pool.names).contains(&name)))
}

/// Stores a new user. Fails with `UsernameExistsException` or `AliasExistsException`.
pub(crate) async fn create(cx: &Context<'_>, user: &User) -> Answer<()> {
    let deadline = cx.cognito.deadline();
    loop {
        let row = read_user(cx, &user.username).await?;
        if row.record.is_some() {
            return Err(errors::USERNAME_EXISTS.response("User already exists"));
        }
        if replace(cx, row, Some(user)).await? {
            cx.cognito.metrics.sign_ups.inc();
            return Ok(());
        }
        pause(cx, deadline).await?;
    }
}

/// Applies `edit` to the current state of a user atomically, and runs it again after a conflict. If it fails, nothing
/// is written. Fails with `UserNotFoundException` if the user has been deleted, even if another has the name.
pub(crate) async fn update<T>(
    cx: &Context<'_>,
    user: &User,
    edit: impl Fn(&mut User) -> Answer<T>,
) -> Answer<(User, T)> {
    let deadline = cx.cognito.deadline();
    loop {
        let row = read_user(cx, &user.username).await?;
        let mut changed = row.record.clone().filter(|stored| stored.sub == user.sub).ok_or_else(user_not_found)?;
        let output = edit(&mut changed)?;
        if replace(cx, row, Some(&changed)).await? {
            return Ok((changed, output));
        }
        if stator_mutants::is(Mutant::IgnoreFailedSignOut) && changed.sign_outs != user.sign_outs {
            return Ok((changed, output));
        }
        pause(cx, deadline).await?;
    }
}

/// Deletes a user. The user's sessions become invalid, and expire later.
pub(crate) async fn delete(cx: &Context<'_>, user: &User) -> Answer<()> {
    let deadline = cx.cognito.deadline();
    loop {
        let row = read_user(cx, &user.username).await?;
        if row.record.as_ref().is_none_or(|stored| stored.sub != user.sub) || replace(cx, row, None).await? {
            return Ok(());
        }
        pause(cx, deadline).await?;
    }
}

/// Claims the new aliases, writes or deletes the user, and releases the old aliases. Returns `false` after a conflict.
async fn replace(cx: &Context<'_>, mut row: Row<User>, new: Option<&User>) -> Answer<bool> {
    let aliases = |user: Option<&User>| user.map(|user| user.aliases(cx.pool.names)).unwrap_or_default();
    let (before, after): (BTreeSet<_>, _) = (aliases(row.record.as_ref()), aliases(new));
    let username = new.or(row.record.as_ref()).map(|user| user.username.clone()).unwrap_or_default();
    // A competitor needs an item whose version it can change.
    if !row.exists() && !after.is_empty() && !write_user(cx, &mut row).await? {
        return Ok(false);
    }
    for alias in after.difference(&before) {
        if !claim(cx, alias, &username, row.record.is_none()).await? {
            return Ok(false);
        }
    }
    // Read before the user's write, so that a claim which the user makes again afterwards is not deleted.
    let mut released = Vec::new();
    for alias in before.difference(&after) {
        released.push(Row::<Claim>::read(cx, USERS, alias_key(alias)).await?);
    }
    row.record = new.cloned();
    let is_written = if new.is_some() { write_user(cx, &mut row).await? } else { row.delete(cx).await? };
    for claim in released.iter().filter(|claim| is_written && claim.record.as_ref().is_some_and(|it| it.0 == username))
    {
        // A claim that stays has no effect.
        drop(claim.delete(cx).await);
    }
    Ok(is_written)
}

/// Makes an alias's claim name this user. Returns `false` after a conflict.
async fn claim(cx: &Context<'_>, alias: &str, username: &str, is_new_user: bool) -> Answer<bool> {
    let names = cx.pool.names;
    let mut claim = Row::<Claim>::read(cx, USERS, alias_key(alias)).await?;
    if let Some(Claim(previous)) = claim.record.as_ref().filter(|claim| claim.0 != username) {
        let mut row = read_user(cx, previous).await?;
        if let Some(owner) = row.record.as_mut().filter(|owner| owner.aliases(names).contains(alias)) {
            if cx.forces_alias && names.email_is_alias {
                owner.attributes.insert(EMAIL_VERIFIED.to_owned(), "false".to_owned());
            }
            if owner.aliases(names).contains(alias) {
                return Err(alias_exists(alias, is_new_user && (names.email_is_username || alias == username)));
            }
        }
        // The new version fails any write of the previous user that relies on the old claim.
        if row.exists() && !stator_mutants::is(Mutant::ClaimAliasWithoutFencing) && !write_user(cx, &mut row).await? {
            return Ok(false);
        }
    }
    claim.record = Some(Claim(username.to_owned()));
    claim.write(cx, None).await
}

fn alias_exists(alias: &str, is_username: bool) -> ErrorResponse {
    let exception = if is_username { errors::USERNAME_EXISTS } else { errors::ALIAS_EXISTS };
    let kind = if alias.contains('@') { "email" } else { "name" };
    exception.response(format!("An account with the given {kind} already exists."))
}

/// Returns some users in the order of their names, from the name `from` on, and the name at which to continue.
pub(crate) async fn page(cx: &Context<'_>, from: &str, items_max: u64) -> Answer<(Vec<User>, Option<String>)> {
    // No other keys follow those of users.
    let range = (Some(RangeCondition::GreaterOrEqual(Value::String(user_key(from)))), None);
    let (id, deadline) = (table_id(cx, USERS).await?, cx.cognito.deadline());
    let page = cx.cognito.items.query(id, &cx.pool.id, range, items_max, Consistency::Strong, deadline).await;
    let page = page.map_err(unavailable)?;
    let last = page.items.last().and_then(|item| text(item, SystemTable::RANGE)?.strip_prefix(USER_PREFIX));
    // A space sorts before every character of a name.
    let next = page.stopped.and(last).map(|last| format!("{last} "));
    let users = page.items.iter().filter_map(|item| record_of(item).transpose());
    Ok((users.collect::<Result<_, _>>().map_err(unavailable)?, next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_of_a_counter_is_stable() {
        let Counter(count) = stator_format::decode(&[1, 20, 3]).unwrap();
        assert_eq!([count.get(19), count.get(20)], [3, 0]);
    }
}
