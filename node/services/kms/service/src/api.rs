//! The wire layer of the AWS Key Management Service (KMS). Only DescribeKey is supported, for one key:
//! `alias/aws/dynamodb`, which Terraform looks up for each replica of a table.
//!
//! The key has no key material and encrypts nothing. Its id is derived from the account and region, so it needs no
//! state, and linked clusters agree on it.
//!
//! Source: AWS Key Management Service API Reference.

pub mod generated;

pub use generated::Operation;

use generated::{DescribeKeyRequest, DescribeKeyResponse, KeyMetadata, SIGNING_NAME, errors};
use stator_aws::{
    Error, ErrorResponse,
    arn::{Arn, DYNAMODB_KEY_ALIAS as ALIAS, Owner},
    model::{Input, Timestamp},
};

const DESCRIPTION: &str = "Stator encrypts nothing with this key. It exists only for tools that look it up.";
const SYMMETRIC: &str = "SYMMETRIC_DEFAULT";

/// An error response of the KMS API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KmsError(pub ErrorResponse);

impl From<Error> for KmsError {
    fn from(error: Error) -> KmsError {
        if let Error::Internal(text) = error {
            return KmsError(errors::KMS_INTERNAL.response(text));
        }
        // KMS sends the names of exceptions without a namespace.
        let shared = ErrorResponse::from(error);
        KmsError(ErrorResponse { type_name: shared.short_name(), ..shared })
    }
}

/// Returns the operation that an `X-Amz-Target` header names. The error for an unsupported operation names it.
pub fn operation_of(target: &str) -> Result<Operation, KmsError> {
    Operation::from_target(target).ok_or_else(|| {
        let name = target.strip_prefix(Operation::TARGET_PREFIX).unwrap_or(target);
        let message = format!(
            "Stator does not support the KMS operation {name:.128}, only DescribeKey for {ALIAS}. If your \
             application calls it, keep AWS_ENDPOINT_URL and set AWS_ENDPOINT_URL_KMS for the application only, not \
             for deployment tools."
        );
        KmsError(ErrorResponse::new(400, "UnknownOperationException", message))
    })
}

/// Converts a `KeyId`, which is a key id, an alias name or the ARN of either, to an ARN. The ARN of the one alias
/// becomes the ARN of its key, because IAM policies name keys.
pub fn key_arn(key_id: &str, owner: &Owner) -> String {
    let arn = if key_id.starts_with("arn:") {
        key_id.to_owned()
    } else if key_id.starts_with("alias/") {
        owner.arn(SIGNING_NAME, key_id)
    } else {
        owner.arn(SIGNING_NAME, format_args!("key/{key_id}"))
    };
    if arn == owner.arn(SIGNING_NAME, ALIAS) { owner.dynamodb_key_arn() } else { arn }
}

/// Answers a DescribeKey request in the account and region of `owner`.
///
/// # Errors
/// `NotFoundException` for any key but `alias/aws/dynamodb`, and `InvalidArnException` for an ARN that is not of KMS.
pub fn describe_key(body: &[u8], owner: &Owner) -> Result<DescribeKeyResponse, KmsError> {
    let arn = key_arn(&DescribeKeyRequest::parse(body)?.key_id, owner);
    let Some(parsed) = Arn::parse(&arn).filter(|arn| arn.service == SIGNING_NAME) else {
        return Err(KmsError(errors::INVALID_ARN.response(format!("Invalid arn {arn}"))));
    };
    if arn != owner.dynamodb_key_arn() {
        let missing = match parsed.resource.starts_with("alias/") {
            true => format!("Alias {arn} is not found."),
            false => format!("Key '{arn}' does not exist."),
        };
        return Err(KmsError(errors::NOT_FOUND.response(format!("{missing} Stator has only the key {ALIAS}."))));
    }
    let text = |text: &str| Some(text.to_owned());
    let metadata = KeyMetadata {
        aws_account_id: text(&owner.account_id),
        key_id: owner.dynamodb_key_id().to_string(),
        arn: Some(arn),
        // The key was never created, but clients expect a date that does not change.
        creation_date: Some(Timestamp(0)),
        description: text(DESCRIPTION),
        enabled: Some(true),
        key_state: text("Enabled"),
        key_manager: text("AWS"),
        origin: text("AWS_KMS"),
        key_usage: text("ENCRYPT_DECRYPT"),
        key_spec: text(SYMMETRIC),
        customer_master_key_spec: text(SYMMETRIC),
        encryption_algorithms: Some(vec![SYMMETRIC.to_owned()]),
        multi_region: Some(false),
        ..KeyMetadata::default()
    };
    Ok(DescribeKeyResponse { key_metadata: Some(metadata) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(key_id: &str, region: &str, account: &str) -> Result<KeyMetadata, &'static str> {
        let described = describe_key(format!(r#"{{"KeyId":"{key_id}"}}"#).as_bytes(), &Owner::new(region, account));
        described.map(|response| response.key_metadata.unwrap()).map_err(|error| error.0.type_name)
    }

    #[test]
    fn describe_key_finds_the_key_by_alias_name_alias_arn_key_id_and_key_arn() {
        let key = describe(ALIAS, "r", "1").unwrap();
        let arn = format!("arn:aws:kms:r:1:key/{}", key.key_id);
        assert_eq!(key.arn.as_ref(), Some(&arn));
        for key_id in ["arn:aws:kms:r:1:alias/aws/dynamodb", key.key_id.as_str(), arn.as_str()] {
            assert_eq!(describe(key_id, "r", "1").as_ref(), Ok(&key));
        }
    }

    #[test]
    fn key_id_is_fixed_for_each_account_and_region() {
        let id = |region, account| describe(ALIAS, region, account).unwrap().key_id;
        assert!(id("r", "1").starts_with("52b1db67-c22f"));
        assert_ne!(id("r", "1"), id("s", "1"));
        assert_ne!(id("r", "1"), id("r", "2"));
    }

    #[test]
    fn describe_key_rejects_other_keys_and_invalid_ids() {
        let remote = describe(ALIAS, "s", "1").unwrap();
        for (key_id, error) in [
            ("alias/aws/s3", "NotFoundException"),
            ("arn:aws:kms:s:1:alias/aws/dynamodb", "NotFoundException"),
            (remote.key_id.as_str(), "NotFoundException"),
            (remote.arn.as_deref().unwrap(), "NotFoundException"),
            ("arn:aws:s3:::bucket", "InvalidArnException"),
            ("arn:", "InvalidArnException"),
            ("", "ValidationException"),
        ] {
            assert_eq!(describe(key_id, "r", "1"), Err(error), "{key_id}");
        }
    }
}
