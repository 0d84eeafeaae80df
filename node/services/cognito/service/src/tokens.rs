//! Builds and signs a user's ID and access tokens.
//!
//! Source: Amazon Cognito Developer Guide, "Understanding user pool JSON web tokens" and "Pre token generation Lambda
//! trigger".

use crate::{
    api::{Answer, attributes::readable, generated::AuthenticationResultType},
    keys,
    operations::Context,
    sessions::Session,
    triggers::Event,
};
use serde_json::{Map, Value, json};
use stator_cognito_model::{
    state::{AppClient, UserPool, UserPools},
    users::User,
};
use stator_item::Uuid;

/// The scope that allows the operations on one's own account.
pub(crate) const ACCOUNT_SCOPE: &str = "aws.cognito.signin.user.admin";
/// The claims that a trigger cannot add, change or remove.
const FIXED_CLAIMS: &str = "acr amr at_hash aud auth_time azp client_id cognito:username device_key event_id exp iat \
    identities iss jti nbf nonce origin_jti scope sub token_use username version";
/// The members of a trigger's `groupConfiguration`, and their claims in an ID token.
const GROUP_CLAIMS: [(&str, &str); 3] = [
    ("groupsToOverride", "cognito:groups"),
    ("iamRolesToOverride", "cognito:roles"),
    ("preferredRole", "cognito:preferred_role"),
];

type Claims = Map<String, Value>;

/// Returns new tokens for a session. `source` is the `triggerSource` for the trigger PreTokenGeneration.
pub(crate) async fn issue(
    cx: &Context<'_>,
    (client, user): (&AppClient, &User),
    session: &Session,
    source: &str,
) -> Answer<AuthenticationResultType> {
    // This node's catalog may lack a group that the user has just joined.
    let newest_group = user.groups.last().copied().unwrap_or(0);
    let with_groups = |pools: &UserPools| pools.get(&cx.pool.id).filter(|it| it.last_group_id >= newest_group).cloned();
    let groups = group_configuration(cx.cognito.find(with_groups).await?.as_ref().unwrap_or(&cx.pool), user);
    let details = overrides(cx, user, &groups, source).await?;
    let groups = Some(&details["groupOverrideDetails"]).filter(|given| given.is_object()).unwrap_or(&groups);
    let claims = |token_use: &str, seconds: u64, group_claims: &[(&str, &str)]| {
        let (now_s, id) = (cx.now_ms() / 1_000, Uuid::random(cx.cognito.environment.random.next_u128()));
        let common = json!({
            "sub": user.sub, "iss": cx.cognito.issuer(&cx.pool), "token_use": token_use, "iat": now_s,
            "exp": now_s + seconds, "auth_time": session.started_ms / 1_000, "jti": id.to_string(),
            "origin_jti": Uuid(session.id).to_string(),
        });
        let mut claims = common.as_object().cloned().unwrap_or_default();
        let groups = group_claims.iter().map(|(member, claim)| ((*claim).to_owned(), groups[*member].clone()));
        claims.extend(groups.filter(|(_, value)| !value.is_null() && *value != json!([])));
        claims
    };
    let (id_s, access_s) = (client.settings.id_token.seconds, client.settings.access_token.seconds);
    let (mut id, mut access) = (claims("id", id_s, &GROUP_CLAIMS), claims("access", access_s, &GROUP_CLAIMS[..1]));
    id.extend(readable(client, user).map(|(name, value)| (name.to_owned(), attribute_claim(name, value))));
    id.extend([("aud".to_owned(), json!(client.id)), ("cognito:username".to_owned(), json!(user.username))]);
    let (for_id, for_access) = match cx.pool.settings.triggers.customizes_access_tokens {
        true => (&details["idTokenGeneration"], &details["accessTokenGeneration"]),
        false => (&details, &Value::Null),
    };
    let own = [("client_id", client.id.clone()), ("username", user.username.clone()), ("scope", scope(for_access))];
    access.extend(own.map(|(name, value)| (name.to_owned(), Value::String(value))));
    customize(&mut id, for_id);
    customize(&mut access, for_access);
    let keys = keys::wait(cx.cognito, &cx.pool).await?.keys.clone();
    let sign = move || (keys::sign(&keys.id_token, id), keys::sign(&keys.access_token, access));
    let (id_token, access_token) = cx.cognito.threads.run(&cx.pool.id, sign).await?;
    Ok(AuthenticationResultType {
        access_token: Some(access_token?),
        id_token: Some(id_token?),
        expires_in: access_s.try_into().ok(),
        token_type: Some("Bearer".to_owned()),
        refresh_token: None,
    })
}

fn group_configuration(pool: &UserPool, user: &User) -> Value {
    let mut groups: Vec<_> = pool.groups.iter().filter(|(_, group)| user.groups.contains(&group.id)).collect();
    groups.sort_by_key(|(_, group)| group.settings.precedence.unwrap_or(u64::MAX));
    let ranked = groups.iter().filter_map(|(_, it)| Some((it.settings.precedence, it.settings.role_arn.as_ref()?)));
    let ranked: Vec<_> = ranked.collect();
    // No role is preferred if two have the lowest precedence.
    let preferred = ranked.first().filter(|first| ranked.iter().all(|other| other.0 != first.0 || other.1 == first.1));
    json!({
        "groupsToOverride": Vec::from_iter(groups.iter().map(|(name, _)| name)),
        "iamRolesToOverride": Vec::from_iter(ranked.iter().map(|(_, role)| role)),
        "preferredRole": preferred.map(|(_, role)| role),
    })
}

/// Returns the changes that the trigger asks for, or null.
async fn overrides(cx: &Context<'_>, user: &User, groups: &Value, source: &str) -> Answer<Value> {
    let (triggers, mut event) = (&cx.pool.settings.triggers, Event::about(source, user));
    let mut member = "claimsOverrideDetails";
    if triggers.customizes_access_tokens {
        (member, event.request["scopes"]) = ("claimsAndScopeOverrideDetails", json!([ACCOUNT_SCOPE]));
    }
    (event.request["groupConfiguration"], event.response[member]) = (groups.clone(), Value::Null);
    Ok(event.invoke(cx, &triggers.pre_token_generation).await?[member].clone())
}

fn attribute_claim(name: &str, value: &str) -> Value {
    match name {
        "email_verified" | "phone_number_verified" => json!(value == "true"),
        "updated_at" => value.parse::<i64>().map_or_else(|_| json!(value), Value::from),
        "address" => json!({"formatted": value}),
        _ => json!(value),
    }
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn scope(changes: &Value) -> String {
    let added = strings(&changes["scopesToAdd"]).filter(|scope| !scope.starts_with("aws.cognito"));
    let scopes = added.filter(|scope| !scope.contains(char::is_whitespace)).chain([ACCOUNT_SCOPE]);
    Vec::from_iter(scopes.filter(|scope| strings(&changes["scopesToSuppress"]).all(|other| other != *scope))).join(" ")
}

fn customize(claims: &mut Claims, changes: &Value) {
    let is_free = |name: &str| FIXED_CLAIMS.split(' ').all(|fixed| fixed != name);
    for (name, value) in changes["claimsToAddOrOverride"].as_object().into_iter().flatten() {
        if is_free(name) && !name.starts_with("cognito:") && !name.starts_with("dev:") {
            claims.insert(name.clone(), value.clone());
        }
    }
    for name in strings(&changes["claimsToSuppress"]).filter(|name| is_free(name)) {
        claims.remove(name);
        if name == "cognito:groups" {
            claims.retain(|name, _| GROUP_CLAIMS.iter().all(|(_, claim)| claim != name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn customize_cannot_change_the_identity_in_a_token() {
        let mut claims = json!({"sub": "a", "exp": 1, "email": "e"}).as_object().cloned().unwrap();
        let added = json!({"sub": "b", "username": "b", "cognito:groups": ["admins"], "tenant": "t"});
        customize(&mut claims, &json!({"claimsToAddOrOverride": added, "claimsToSuppress": ["exp", "email"]}));
        assert_eq!(Value::from(claims), json!({"sub": "a", "exp": 1, "tenant": "t"}));
    }
}
