//! Validates bucket names, which become part of a file path or a host name.

use stator_environment::ObjectError;

/// Accepts names of 3 to 255 letters, digits, dots, hyphens and underscores that start and end with a letter or digit,
/// as DynamoDB's API model and legacy S3 buckets allow. Rejects `..`, and access point aliases, because an alias is a
/// second name for another bucket.
pub fn check_bucket_name(name: &str) -> Result<(), ObjectError> {
    let is_end = |character: char| character.is_ascii_alphanumeric();
    let is_valid = (3..=255).contains(&name.len())
        && name.chars().all(|character| is_end(character) || matches!(character, '.' | '-' | '_'))
        && name.starts_with(is_end)
        && name.ends_with(is_end)
        && !name.contains("..")
        && !["-s3alias", "--ol-s3"].iter().any(|suffix| name.to_ascii_lowercase().ends_with(suffix));
    if is_valid { Ok(()) } else { Err(ObjectError::NoSuchBucket(format!("{name:.255} is not a valid bucket name"))) }
}
