//! Lists users, and the groups of a user.

use super::Context;
use crate::{
    api::{
        Answer, USERNAME_BYTES_MAX,
        attributes::{self, attribute_list},
        filter::Filter,
        generated::*,
        invalid, page_of, page_size,
        pools::describe_group,
        refused,
    },
    store,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use stator_aws::model::Timestamp;
use stator_cognito_model::{
    state::{PoolRefusal, UserPool},
    users::User,
};

/// The most users that one request reads. With a filter, a page can therefore be empty although more follow.
const SCANNED_MAX: u64 = 20_000;
const SCAN_PAGE_ITEMS: u64 = 500;

pub(super) fn group_id(pool: &UserPool, name: &str) -> Answer<u64> {
    pool.groups.get(name).map(|group| group.id).ok_or_else(|| refused(PoolRefusal::not_found("Group", name).into()))
}

pub(super) fn describe_user(user: &User) -> UserType {
    UserType {
        attributes: Some(attribute_list(attributes::all(user))),
        enabled: Some(!user.is_disabled),
        user_create_date: Some(Timestamp(user.created_ms)),
        user_last_modified_date: Some(Timestamp(user.modified_ms)),
        user_status: Some(user.status.name().to_owned()),
        username: Some(user.username.clone()),
    }
}

/// Returns the matching users whose names start with `prefix`, and the token of the next page.
async fn scan(
    cx: &Context<'_>,
    (token, limit): (Option<String>, Option<u64>),
    prefix: &str,
    matches: impl Fn(&User) -> bool,
) -> Answer<(Vec<UserType>, Option<String>)> {
    let from = URL_SAFE_NO_PAD.decode(token.unwrap_or_default()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let from = from.filter(|from| from.len() <= USERNAME_BYTES_MAX + 1);
    let mut from = from.ok_or_else(|| invalid("The pagination token is invalid."))?.max(prefix.to_owned());
    let (limit, deadline, mut found) = (page_size(limit), cx.cognito.deadline(), Vec::new());
    for round in 0..SCANNED_MAX / SCAN_PAGE_ITEMS {
        let (users, next) = store::page(cx, &from, if round == 0 { limit as u64 + 1 } else { SCAN_PAGE_ITEMS }).await?;
        for user in users.iter().filter(|user| user.username.starts_with(prefix) && matches(user)) {
            if found.len() == limit {
                return Ok((found, Some(URL_SAFE_NO_PAD.encode(&user.username))));
            }
            found.push(describe_user(user));
        }
        let Some(next) = next.filter(|next| next.starts_with(prefix)) else { return Ok((found, None)) };
        from = next;
        if cx.cognito.environment.clock.elapsed() >= deadline.0 {
            break;
        }
    }
    Ok((found, Some(URL_SAFE_NO_PAD.encode(from))))
}

pub(crate) async fn users(cx: Context<'_>, input: ListUsersRequest) -> Answer<ListUsersResponse> {
    let (filter, names) = (Filter::parse(&input.filter.unwrap_or_default())?, cx.pool.names);
    let (mut users, pagination_token) = match filter.as_ref().and_then(|filter| filter.unique_name(names)) {
        Some(name) => {
            let user = store::find(&cx, name).await?;
            let user = user.filter(|user| filter.as_ref().is_some_and(|filter| filter.matches(names, user)));
            (user.iter().map(describe_user).collect(), None)
        }
        None => {
            let prefix = filter.as_ref().map(|filter| filter.username_prefix(names)).unwrap_or_default();
            let matches = |user: &User| filter.as_ref().is_none_or(|filter| filter.matches(names, user));
            scan(&cx, (input.pagination_token, input.limit), &prefix, matches).await?
        }
    };
    if let Some(expected) = input.attributes_to_get {
        let lists = users.iter_mut().filter_map(|user: &mut UserType| user.attributes.as_mut());
        lists.for_each(|list| list.retain(|attribute| expected.contains(&attribute.name)));
    }
    Ok(ListUsersResponse { users: Some(users), pagination_token })
}

pub(crate) async fn members(cx: Context<'_>, input: ListUsersInGroupRequest) -> Answer<ListUsersInGroupResponse> {
    let id = group_id(&cx.pool, &input.group_name)?;
    let (users, next_token) = scan(&cx, (input.next_token, input.limit), "", |user| user.groups.contains(&id)).await?;
    Ok(ListUsersInGroupResponse { users: Some(users), next_token })
}

pub(crate) async fn groups_of_user(
    cx: Context<'_>,
    input: AdminListGroupsForUserRequest,
) -> Answer<AdminListGroupsForUserResponse> {
    let user = cx.user(&input.username).await?;
    let own = cx.pool.groups.iter().filter(|(_, group)| user.groups.contains(&group.id));
    let describe = |name: &str, group: &_| describe_group(&cx.pool, name, group);
    let (groups, next_token) = page_of(own, (input.next_token, input.limit), describe);
    Ok(AdminListGroupsForUserResponse { groups: Some(groups), next_token })
}
