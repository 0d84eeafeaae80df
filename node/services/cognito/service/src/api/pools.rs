//! The settings of pools, groups and resource servers.

use super::{Answer, attributes, generated::*, invalid, refuse, require, tags_of, unless_empty};
use crate::codes::PLACEHOLDER;
use stator_aws::{
    arn::{Arn, Owner},
    model::Timestamp,
};
use stator_cognito_model::{
    state::{
        EmailTemplate, Group, PasswordPolicy, PoolSettings, ResourceServer, SignInNames, Triggers, UserPool, pool_arn,
    },
    users::{EMAIL, PREFERRED_USERNAME},
};

const SMS: &str = "SMS (the attribute phone_number for sign-in, verification or recovery)";

fn has(list: &Option<Vec<String>>, name: &str) -> bool {
    list.iter().flatten().any(|listed| listed == name)
}

fn list_of<const N: usize>(names: [(bool, &str); N]) -> Vec<String> {
    names.into_iter().filter(|(is_listed, _)| *is_listed).map(|(_, name)| name.to_owned()).collect()
}

/// Validates CreateUserPool, and returns the pool without its id, times and keys. `settings` are from [`settings_of`].
pub fn pool_of(input: CreateUserPoolRequest, settings: PoolSettings) -> Answer<UserPool> {
    let (usernames, aliases) = (&input.username_attributes, &input.alias_attributes);
    refuse([(has(usernames, "phone_number") || has(aliases, "phone_number"), SMS)])?;
    let names = SignInNames {
        email_is_username: has(usernames, EMAIL),
        email_is_alias: has(aliases, EMAIL),
        preferred_username_is_alias: has(aliases, PREFERRED_USERNAME),
        is_case_sensitive: input.username_configuration.map(|configuration| configuration.case_sensitive),
    };
    let has_both = names.email_is_username && (names.email_is_alias || names.preferred_username_is_alias);
    require(!has_both, "Only one of the aliasAttributes or usernameAttributes can be set in a User pool.")?;
    let (schema, tags) = (input.schema.unwrap_or_default(), tags_of(&input.user_pool_tags.unwrap_or_default())?);
    Ok(UserPool { names, schema: attributes::schema_of(schema)?, settings, tags, ..UserPool::default() })
}

fn check_features(input: &UpdateUserPoolRequest) -> Answer<()> {
    let differs = |value: Option<&String>, supported: &str| value.is_some_and(|value| value != supported);
    let policies = input.policies.clone().unwrap_or_default();
    let factors = policies.sign_in_policy.and_then(|policy| policy.allowed_first_auth_factors).unwrap_or_default();
    let history = policies.password_policy.and_then(|policy| policy.password_history_size);
    let link = input.verification_message_template.as_ref().and_then(|it| it.default_email_option.as_ref());
    let account = input.email_configuration.as_ref().and_then(|it| it.email_sending_account.as_ref());
    let key_type = input.key_configuration.as_ref().and_then(|it| it.key_type.as_ref());
    let security = input.user_pool_add_ons.as_ref().map(|it| &it.advanced_security_mode);
    refuse([
        (differs(input.mfa_configuration.as_ref(), "OFF"), "MFA"),
        (has(&input.auto_verified_attributes, "phone_number"), SMS),
        (factors.iter().any(|factor| factor != "PASSWORD"), "Sign-in without a password (AllowedFirstAuthFactors)"),
        (history.is_some_and(|size| size > 0), "PasswordHistorySize"),
        (differs(link, "CONFIRM_WITH_CODE"), "CONFIRM_WITH_LINK"),
        (differs(account, "COGNITO_DEFAULT"), "Sending through SES (EmailSendingAccount)"),
        (differs(key_type, "AWS_OWNED_KEY"), "CUSTOMER_MANAGED_KEY"),
        (differs(security, "OFF"), "Threat protection (AdvancedSecurityMode)"),
    ])
}

fn template(subject: Option<String>, message: Option<String>) -> Answer<EmailTemplate> {
    let has_placeholder = message.as_ref().is_none_or(|message| message.contains(PLACEHOLDER));
    require(has_placeholder, "An email message must contain {####}.").map(|()| EmailTemplate { subject, message })
}

fn password_policy(given: Option<PasswordPolicyType>, unused_account_days: Option<u64>) -> PasswordPolicy {
    // Without a policy, every kind of character is required.
    let (is_default, given) = (given.is_none(), given.unwrap_or_default());
    let days = [given.temporary_password_validity_days, unused_account_days].into_iter().flatten();
    PasswordPolicy {
        minimum_length: given.minimum_length.unwrap_or(8),
        requires_uppercase: given.require_uppercase.unwrap_or(is_default),
        requires_lowercase: given.require_lowercase.unwrap_or(is_default),
        requires_numbers: given.require_numbers.unwrap_or(is_default),
        requires_symbols: given.require_symbols.unwrap_or(is_default),
        temporary_days: days.into_iter().find(|days| *days > 0).unwrap_or(7),
    }
}

fn triggers_of(given: LambdaConfigType) -> Answer<Triggers> {
    let (version, arn) = given.pre_token_generation_config.map(|it| (it.lambda_version, it.lambda_arn)).unzip();
    refuse([(version.as_deref() == Some("V3_0"), "The LambdaVersion V3_0")])?;
    let agree = arn.as_ref().zip(given.pre_token_generation.as_ref()).is_none_or(|(one, other)| one == other);
    require(agree, "PreTokenGeneration and PreTokenGenerationConfig must name the same function.")?;
    let triggers = Triggers {
        pre_sign_up: given.pre_sign_up,
        post_confirmation: given.post_confirmation,
        pre_authentication: given.pre_authentication,
        post_authentication: given.post_authentication,
        pre_token_generation: arn.or(given.pre_token_generation),
        customizes_access_tokens: version.as_deref() == Some("V2_0"),
        user_migration: given.user_migration,
    };
    let is_function = |arn: &str| Arn::parse(arn).is_some_and(|arn| arn.service == "lambda");
    require(functions(&triggers).all(is_function), "A trigger must be the ARN of a Lambda function.")?;
    Ok(triggers)
}

/// Returns the ARNs of all triggers.
pub(crate) fn functions(triggers: &Triggers) -> impl Iterator<Item = &str> {
    let all = [
        &triggers.pre_sign_up,
        &triggers.post_confirmation,
        &triggers.pre_authentication,
        &triggers.post_authentication,
        &triggers.pre_token_generation,
        &triggers.user_migration,
    ];
    all.into_iter().filter_map(Option::as_deref)
}

/// Validates a pool's settings. The name may be empty. CreateUserPool has the same members and a few more.
pub fn settings_of(input: UpdateUserPoolRequest) -> Answer<PoolSettings> {
    check_features(&input)?;
    let (admin, texts) =
        (input.admin_create_user_config.unwrap_or_default(), input.verification_message_template.unwrap_or_default());
    let invitation = admin.invite_message_template.unwrap_or_default();
    let kept = input.user_attribute_update_settings.and_then(|it| it.attributes_require_verification_before_update);
    let mechanisms = input.account_recovery_setting.and_then(|it| it.recovery_mechanisms).unwrap_or_default();
    let is_only_sms = !mechanisms.is_empty() && mechanisms.iter().all(|it| it.name == "verified_phone_number");
    refuse([(is_only_sms || has(&kept, "phone_number"), SMS)])?;
    let is_admin_only = mechanisms.iter().any(|mechanism| mechanism.name == "admin_only");
    require(!is_admin_only || mechanisms.len() == 1, "The recovery mechanism admin_only excludes all others.")?;
    let verifies_email = has(&input.auto_verified_attributes, EMAIL);
    let message = "All attributes in AttributesRequireVerificationBeforeUpdate must exist in AutoVerifiedAttributes";
    require(verifies_email || !has(&kept, EMAIL), message)?;
    let without_effect = [
        ("UserPoolTier", input.user_pool_tier),
        ("AdvancedSecurityMode", input.user_pool_add_ons.map(|add_ons| add_ons.advanced_security_mode)),
        ("SmsMessage", texts.sms_message.or(input.sms_verification_message)),
        ("SmsAuthenticationMessage", input.sms_authentication_message),
        ("SMSMessage", invitation.sms_message),
        ("EmailMessageByLink", texts.email_message_by_link),
        ("EmailSubjectByLink", texts.email_subject_by_link),
    ];
    let policy = input.policies.and_then(|policies| policies.password_policy);
    Ok(PoolSettings {
        name: input.pool_name.unwrap_or_default(),
        password_policy: password_policy(policy, admin.unused_account_validity_days),
        has_deletion_protection: input.deletion_protection.as_deref() == Some("ACTIVE"),
        triggers: triggers_of(input.lambda_config.unwrap_or_default())?,
        verifies_email,
        keeps_email_until_verified: has(&kept, EMAIL),
        is_admin_create_only: admin.allow_admin_create_user_only.unwrap_or(false),
        recovery: mechanisms.into_iter().map(|mechanism| (mechanism.name, mechanism.priority)).collect(),
        verification: template(
            texts.email_subject.or(input.email_verification_subject),
            texts.email_message.or(input.email_verification_message),
        )?,
        invitation: template(invitation.email_subject, invitation.email_message)?,
        reply_to: input.email_configuration.and_then(|configuration| configuration.reply_to_email_address),
        without_effect: without_effect.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?))).collect(),
        has_updated_issuer: input.issuer_configuration.and_then(|it| it.r#type).as_deref() == Some("UPDATED"),
    })
}

fn describe_triggers(triggers: &Triggers) -> LambdaConfigType {
    let (triggers, version) = (triggers.clone(), if triggers.customizes_access_tokens { "V2_0" } else { "V1_0" });
    let versioned = |lambda_arn| PreTokenGenerationVersionConfigType { lambda_arn, lambda_version: version.to_owned() };
    LambdaConfigType {
        pre_sign_up: triggers.pre_sign_up,
        post_confirmation: triggers.post_confirmation,
        pre_authentication: triggers.pre_authentication,
        post_authentication: triggers.post_authentication,
        pre_token_generation_config: triggers.pre_token_generation.clone().map(versioned),
        pre_token_generation: triggers.pre_token_generation,
        user_migration: triggers.user_migration,
    }
}

fn describe_policies(policy: &PasswordPolicy) -> UserPoolPolicyType {
    UserPoolPolicyType {
        password_policy: Some(PasswordPolicyType {
            minimum_length: Some(policy.minimum_length),
            require_uppercase: Some(policy.requires_uppercase),
            require_lowercase: Some(policy.requires_lowercase),
            require_numbers: Some(policy.requires_numbers),
            require_symbols: Some(policy.requires_symbols),
            temporary_password_validity_days: Some(policy.temporary_days),
            password_history_size: None,
        }),
        sign_in_policy: Some(SignInPolicyType { allowed_first_auth_factors: Some(vec!["PASSWORD".to_owned()]) }),
    }
}

/// Returns the members of a pool's description that concern messages.
fn describe_messages(settings: &PoolSettings) -> UserPoolType {
    let stored = |name: &str| settings.without_effect.get(name).cloned();
    let (verification, invitation) = (settings.verification.clone(), settings.invitation.clone());
    let invitation = MessageTemplateType {
        email_message: invitation.message,
        email_subject: invitation.subject,
        sms_message: stored("SMSMessage"),
    };
    UserPoolType {
        admin_create_user_config: Some(AdminCreateUserConfigType {
            allow_admin_create_user_only: Some(settings.is_admin_create_only),
            unused_account_validity_days: Some(settings.password_policy.temporary_days),
            invite_message_template: Some(invitation).filter(|template| *template != MessageTemplateType::default()),
        }),
        email_configuration: Some(EmailConfigurationType {
            email_sending_account: Some("COGNITO_DEFAULT".to_owned()),
            reply_to_email_address: settings.reply_to.clone(),
        }),
        email_verification_message: verification.message.clone(),
        email_verification_subject: verification.subject.clone(),
        sms_verification_message: stored("SmsMessage"),
        sms_authentication_message: stored("SmsAuthenticationMessage"),
        verification_message_template: Some(VerificationMessageTemplateType {
            default_email_option: Some("CONFIRM_WITH_CODE".to_owned()),
            email_message: verification.message,
            email_subject: verification.subject,
            email_message_by_link: stored("EmailMessageByLink"),
            email_subject_by_link: stored("EmailSubjectByLink"),
            sms_message: stored("SmsMessage"),
        }),
        ..UserPoolType::default()
    }
}

pub(crate) fn describe(owner: &Owner, pool: &UserPool) -> UserPoolType {
    let (settings, names) = (&pool.settings, pool.names);
    let stored = |name: &str| settings.without_effect.get(name).cloned();
    let aliases = [(names.email_is_alias, EMAIL), (names.preferred_username_is_alias, PREFERRED_USERNAME)];
    let mechanisms = settings.recovery.iter().cloned().map(|(name, priority)| RecoveryOptionType { name, priority });
    let kept = Some(list_of([(settings.keeps_email_until_verified, EMAIL)]));
    let issuer = if settings.has_updated_issuer { "UPDATED" } else { "ORIGINAL" };
    UserPoolType {
        id: Some(pool.id.clone()),
        arn: Some(pool_arn(owner, &pool.id)),
        name: Some(settings.name.clone()),
        creation_date: Some(Timestamp(pool.created_ms)),
        last_modified_date: Some(Timestamp(pool.modified_ms)),
        policies: Some(describe_policies(&settings.password_policy)),
        deletion_protection: Some(if settings.has_deletion_protection { "ACTIVE" } else { "INACTIVE" }.to_owned()),
        lambda_config: Some(describe_triggers(&settings.triggers)),
        schema_attributes: Some(pool.schema.iter().map(attributes::describe).collect()),
        auto_verified_attributes: unless_empty(list_of([(settings.verifies_email, EMAIL)])),
        alias_attributes: unless_empty(list_of(aliases)),
        username_attributes: unless_empty(list_of([(names.email_is_username, EMAIL)])),
        username_configuration: (names.is_case_sensitive)
            .map(|case_sensitive| UsernameConfigurationType { case_sensitive }),
        user_attribute_update_settings: Some(UserAttributeUpdateSettingsType {
            attributes_require_verification_before_update: kept,
        }),
        account_recovery_setting: unless_empty(mechanisms.collect())
            .map(|mechanisms| AccountRecoverySettingType { recovery_mechanisms: Some(mechanisms) }),
        mfa_configuration: Some("OFF".to_owned()),
        user_pool_tags: Some(pool.tags.clone()),
        domain: pool.domain.clone(),
        user_pool_add_ons: stored("AdvancedSecurityMode")
            .map(|advanced_security_mode| UserPoolAddOnsType { advanced_security_mode }),
        user_pool_tier: stored("UserPoolTier").or_else(|| Some("ESSENTIALS".to_owned())),
        issuer_configuration: Some(IssuerConfigurationType { r#type: Some(issuer.to_owned()) }),
        ..describe_messages(settings)
    }
}

pub(crate) fn summary(pool: &UserPool) -> UserPoolDescriptionType {
    UserPoolDescriptionType {
        id: Some(pool.id.clone()),
        name: Some(pool.settings.name.clone()),
        creation_date: Some(Timestamp(pool.created_ms)),
        last_modified_date: Some(Timestamp(pool.modified_ms)),
        lambda_config: Some(describe_triggers(&pool.settings.triggers)),
        ..UserPoolDescriptionType::default()
    }
}

pub(crate) fn describe_group(pool: &UserPool, name: &str, group: &Group) -> GroupType {
    GroupType {
        user_pool_id: Some(pool.id.clone()),
        group_name: Some(name.to_owned()),
        description: group.settings.description.clone(),
        role_arn: group.settings.role_arn.clone(),
        precedence: group.settings.precedence,
        creation_date: Some(Timestamp(group.created_ms)),
        last_modified_date: Some(Timestamp(group.modified_ms)),
    }
}

pub(crate) fn server_of(name: String, scopes: Option<Vec<ResourceServerScopeType>>) -> Answer<ResourceServer> {
    let mut server = ResourceServer { name, ..ResourceServer::default() };
    for ResourceServerScopeType { scope_name, scope_description } in scopes.unwrap_or_default() {
        if server.scopes.insert(scope_name, scope_description).is_some() {
            return Err(invalid("The scopes of a resource server must have different names."));
        }
    }
    Ok(server)
}

pub(crate) fn describe_server(pool: &UserPool, identifier: &str, server: &ResourceServer) -> ResourceServerType {
    let scope = |(scope_name, scope_description)| ResourceServerScopeType { scope_name, scope_description };
    ResourceServerType {
        user_pool_id: Some(pool.id.clone()),
        identifier: Some(identifier.to_owned()),
        name: Some(server.name.clone()),
        scopes: Some(server.scopes.clone().into_iter().map(scope).collect()),
        managed_by: None,
    }
}
