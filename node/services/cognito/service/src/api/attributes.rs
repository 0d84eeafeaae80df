//! A pool's schema, and the rules for users' attributes and passwords.

use super::{Answer, generated::*, invalid, not_authorized, refuse, require};
use stator_cognito_model::{
    state::{AppClient, AttributeSchema, PasswordPolicy, UserPool},
    users::{Attributes, EMAIL, EMAIL_VERIFIED, PREFERRED_USERNAME, Purpose, User},
};

/// The standard attributes of OpenID Connect.
const STANDARD: &str = "sub name given_name family_name middle_name nickname preferred_username profile picture \
    website email email_verified gender birthdate zoneinfo locale phone_number phone_number_verified address \
    updated_at";
const PHONE: &str = "phone_number";
const PHONE_VERIFIED: &str = "phone_number_verified";
const VALUE_CHARACTERS_MAX: i64 = 2_048;
/// The most bytes in all attributes of a user, who is one item.
const USER_BYTES_MAX: usize = 64 << 10;
const SYMBOLS: &str = "^$*.[]{}()?\"!@#%&/\\,><':;|_~`=+- ";

/// Who changes attributes.
#[derive(Clone, Copy)]
pub(crate) enum Writer<'a> {
    Admin,
    /// The user, through this client.
    User(&'a AppClient),
}

fn standard(name: &str) -> AttributeSchema {
    let (data_type, min, max) = match name {
        EMAIL_VERIFIED | PHONE_VERIFIED => ("Boolean", None, None),
        "updated_at" => ("Number", Some(0), None),
        "birthdate" => ("String", Some(10), Some(10)),
        _ => ("String", Some((name == "sub").into()), Some(VALUE_CHARACTERS_MAX)),
    };
    let (name, data_type, is_sub) = (name.to_owned(), data_type.to_owned(), name == "sub");
    AttributeSchema { name, data_type, is_mutable: !is_sub, is_required: is_sub, min, max }
}

fn with_settings(base: AttributeSchema, given: SchemaAttributeType) -> Answer<AttributeSchema> {
    refuse([(given.developer_only_attribute == Some(true), "DeveloperOnlyAttribute")])?;
    let bounds = match base.data_type.as_str() {
        "String" => given.string_attribute_constraints.map(|bounds| (bounds.min_length, bounds.max_length)),
        "Number" => given.number_attribute_constraints.map(|bounds| (bounds.min_value, bounds.max_value)),
        _ => None,
    };
    let parse = |bound: Option<String>| {
        let parsed = bound.filter(|text| !text.is_empty()).map(|text| text.parse::<i64>()).transpose();
        parsed.map_err(|_| invalid("The constraints of an attribute must be integers."))
    };
    let (min, max) = bounds.unwrap_or_default();
    let (min, max) = (parse(min)?.or(base.min), parse(max)?.or(base.max));
    require(min.zip(max).is_none_or(|(min, max)| min <= max), "An attribute's minimum exceeds its maximum.")?;
    let (is_mutable, is_required) = (given.mutable.unwrap_or(true), given.required.unwrap_or(false));
    Ok(AttributeSchema { is_mutable, is_required, min, max, ..base })
}

/// Validates the definition of a custom attribute.
pub(crate) fn custom(given: SchemaAttributeType) -> Answer<AttributeSchema> {
    require(given.required != Some(true), "Required custom attributes are not supported currently.")?;
    let name = format!("custom:{}", given.name.as_ref().ok_or_else(|| invalid("An attribute needs a Name."))?);
    let data_type = given.attribute_data_type.clone().unwrap_or_else(|| "String".to_owned());
    with_settings(AttributeSchema { name, data_type, ..AttributeSchema::default() }, given)
}

/// Returns the schema of a new pool.
pub(crate) fn schema_of(given: Vec<SchemaAttributeType>) -> Answer<Vec<AttributeSchema>> {
    let mut schema: Vec<_> = STANDARD.split(' ').map(standard).collect();
    for attribute in given.into_iter().filter(|attribute| attribute.name.as_deref() != Some("sub")) {
        match schema.iter_mut().find(|known| Some(&known.name) == attribute.name.as_ref()) {
            Some(known) => *known = with_settings(known.clone(), attribute)?,
            None => {
                let attribute = custom(attribute)?;
                require(schema.iter().all(|known| known.name != attribute.name), "An attribute is defined twice.")?;
                schema.push(attribute);
            }
        }
    }
    Ok(schema)
}

pub(crate) fn describe(schema: &AttributeSchema) -> SchemaAttributeType {
    let [min, max] = [schema.min, schema.max].map(|bound| bound.map(|bound| bound.to_string()));
    let lengths = StringAttributeConstraintsType { min_length: min.clone(), max_length: max.clone() };
    let values = NumberAttributeConstraintsType { min_value: min, max_value: max };
    SchemaAttributeType {
        name: Some(schema.name.clone()),
        attribute_data_type: Some(schema.data_type.clone()),
        developer_only_attribute: Some(false),
        mutable: Some(schema.is_mutable),
        required: Some(schema.is_required),
        string_attribute_constraints: (schema.data_type == "String").then_some(lengths),
        number_attribute_constraints: (schema.data_type == "Number").then_some(values),
    }
}

pub(crate) fn given_attributes(list: Vec<AttributeType>) -> Attributes {
    list.into_iter().map(|attribute| (attribute.name, attribute.value.unwrap_or_default())).collect()
}

pub(crate) fn attribute_list<'a>(attributes: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<AttributeType> {
    attributes.map(|(name, value)| AttributeType { name: name.to_owned(), value: Some(value.to_owned()) }).collect()
}

/// Returns a user's attributes, including `sub`.
pub(crate) fn all(user: &User) -> impl Iterator<Item = (&str, &str)> {
    user.attributes.iter().map(|(name, value)| (name.as_str(), value.as_str())).chain([("sub", user.sub.as_str())])
}

fn is_listed(list: &[String], name: &str) -> bool {
    list.is_empty() || list.iter().any(|listed| listed == name)
}

/// Returns the attributes that a client may read.
pub(crate) fn readable<'a>(client: &'a AppClient, user: &'a User) -> impl Iterator<Item = (&'a str, &'a str)> {
    all(user).filter(|(name, _)| *name == "sub" || is_listed(&client.settings.read_attributes, name))
}

/// Returns the required attributes that a user lacks.
pub(crate) fn missing<'a>(pool: &'a UserPool, user: &'a User) -> impl Iterator<Item = &'a str> {
    let required = pool.schema.iter().filter(|schema| schema.is_required).map(|schema| schema.name.as_str());
    required.filter(|name| *name != "sub" && !user.attributes.contains_key(*name))
}

pub(crate) fn check_required(pool: &UserPool, user: &User) -> Answer<()> {
    missing(pool, user).next().map_or(Ok(()), |name| Err(nonconforming(name, "The attribute is required")))
}

fn nonconforming(name: &str, reason: &str) -> stator_aws::ErrorResponse {
    invalid(format!("Attributes did not conform to the schema: {name:.64}: {reason}"))
}

/// Returns whether a text is one address, without a display name or a comment.
pub(crate) fn is_email(text: &str) -> bool {
    let is_part = |part: &str| super::is_name(part) && !part.contains(['@', '<', '>', '(', ')', ',', ';', '"', '\\']);
    text.len() <= 254 && text.split_once('@').is_some_and(|(name, domain)| is_part(name) && is_part(domain))
}

/// Returns the reason why a value that is not empty is invalid.
fn violation(pool: &UserPool, schema: &AttributeSchema, value: &str) -> Option<&'static str> {
    let is_within = |number: f64| {
        schema.min.is_none_or(|min| number >= min as f64) && schema.max.is_none_or(|max| number <= max as f64)
    };
    let is_number = || value.parse().is_ok_and(|number: f64| number.is_finite() && is_within(number));
    let is_digits = |digits: &str| (1..=15).contains(&digits.len()) && digits.bytes().all(|one| one.is_ascii_digit());
    let is_alias = || super::is_name(value) && !is_email(value) && value.chars().count() <= 128;
    let length = value.chars().count();
    match (schema.name.as_str(), schema.data_type.as_str()) {
        _ if length as i64 > VALUE_CHARACTERS_MAX => Some("The value is too long"),
        (EMAIL, _) if !is_email(value) => Some("Invalid email address format"),
        (PHONE, _) if !value.strip_prefix('+').is_some_and(is_digits) => Some("Invalid phone number format"),
        (PREFERRED_USERNAME, _) if pool.names.preferred_username_is_alias && !is_alias() => {
            Some("An alias must be a valid username, and no email address")
        }
        (_, "String") if !is_within(length as f64) => Some("The length is outside the attribute's constraints"),
        (_, "Number") if !is_number() => Some("The value must be a number within the attribute's constraints"),
        (_, "Boolean") if !matches!(value, "true" | "false") => Some("The value must be true or false"),
        _ => None,
    }
}

fn set_one(
    pool: &UserPool,
    user: &mut User,
    (name, value): (&str, &str),
    writer: Writer<'_>,
    is_new: bool,
) -> Answer<()> {
    let schema = pool.attribute(name).ok_or_else(|| nonconforming(name, "Attribute does not exist in the schema"))?;
    let value = if schema.data_type == "Boolean" { value.to_ascii_lowercase() } else { value.to_owned() };
    let current = all(user).find(|(other, _)| *other == name).map(|(_, current)| current);
    // Clients send back attributes that they have read.
    if current.unwrap_or_default() == value {
        return Ok(());
    }
    let is_needed = schema.is_required || name == EMAIL && pool.names.email_is_username;
    if let Writer::User(client) = writer {
        let is_writable = is_listed(&client.settings.write_attributes, name) || is_needed && current.is_none();
        if !is_writable || matches!(name, EMAIL_VERIFIED | PHONE_VERIFIED) {
            return Err(not_authorized("A client attempted to write unauthorized attribute"));
        }
    }
    let is_first_value = is_new || schema.is_required && current.is_none();
    let reason = match value.as_str() {
        _ if name == "sub" || !schema.is_mutable && !is_first_value => Some("Attribute cannot be updated"),
        "" => is_needed.then_some("The attribute is required"),
        value => violation(pool, schema, value),
    };
    if let Some(reason) = reason {
        return Err(nonconforming(name, reason));
    }
    _ = if value.is_empty() { user.attributes.remove(name) } else { user.attributes.insert(name.to_owned(), value) };
    Ok(())
}

/// Validates and applies a change of attributes, in which an empty value deletes. A new address or number is
/// unverified, unless an administrator says otherwise. Returns a new email address that is not verified.
pub(crate) fn set(
    pool: &UserPool,
    user: &mut User,
    given: &Attributes,
    writer: Writer<'_>,
    is_new: bool,
) -> Answer<Option<String>> {
    let (old, mut unverified) = (user.clone(), None);
    given.iter().try_for_each(|(name, value)| set_one(pool, user, (name, value), writer, is_new))?;
    for (name, flag) in [(EMAIL, EMAIL_VERIFIED), (PHONE, PHONE_VERIFIED)] {
        let Some(new) = user.attributes.get(name).cloned() else {
            user.attributes.remove(flag);
            continue;
        };
        let is_set = given.get(flag).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if old.attributes.get(name) == Some(&new) || is_set && matches!(writer, Writer::Admin) {
            continue;
        }
        match old.verified_email().filter(|_| name == EMAIL && pool.settings.keeps_email_until_verified) {
            Some(kept) => user.attributes.insert(name.to_owned(), kept.to_owned()),
            None => user.attributes.insert(flag.to_owned(), "false".to_owned()),
        };
        unverified = unverified.or((name == EMAIL).then_some(new));
    }
    // A code proves access to the address that got it, and to no other.
    if user.email() != old.email() {
        user.codes.clear();
    } else if let Some(email) = given.get(EMAIL) {
        user.codes.retain(|purpose, code| *purpose != Purpose::VerifyEmail || code.email == *email);
    }
    let bytes: usize = all(user).map(|(name, value)| name.len() + value.len()).sum();
    require(bytes <= USER_BYTES_MAX, &format!("A user's attributes can have at most {USER_BYTES_MAX} bytes."))?;
    Ok(unverified)
}

/// Fails with `InvalidPasswordException` unless a new password meets the policy.
pub(crate) fn check_password(policy: &PasswordPolicy, password: &str) -> Answer<()> {
    let (length, has) =
        (password.chars().count() as u64, |test: fn(&char) -> bool| password.chars().any(|it| test(&it)));
    let rules = [
        (length >= policy.minimum_length, "not long enough"),
        (length <= 256, "too long"),
        (password.trim() == password, "must not start or end with a space"),
        (!policy.requires_uppercase || has(char::is_ascii_uppercase), "must have uppercase characters"),
        (!policy.requires_lowercase || has(char::is_ascii_lowercase), "must have lowercase characters"),
        (!policy.requires_numbers || has(char::is_ascii_digit), "must have numeric characters"),
        (!policy.requires_symbols || has(|one| SYMBOLS.contains(*one)), "must have symbol characters"),
    ];
    let Some((_, rule)) = rules.into_iter().find(|(is_met, _)| !is_met) else { return Ok(()) };
    Err(errors::INVALID_PASSWORD.response(format!("Password did not conform with policy: Password {rule}")))
}
