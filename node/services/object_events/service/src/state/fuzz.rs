//! The fuzzing entry points.

use crate::state::{Configuration, parse_error_xml, webhook};
use stator_aws::arn::Owner;

/// Parses a `NotificationConfiguration` document.
///
/// # Panics
/// If a valid document changes when it is written and parsed again.
pub fn configuration(input: &[u8]) {
    parse_error_xml(input);
    if let Ok(parsed) = Configuration::from_xml(input) {
        assert_eq!(Configuration::from_xml(parsed.to_xml().as_bytes()).ok(), Some(parsed));
    }
}

/// Parses the body of a request to the webhook.
///
/// # Panics
/// If the record of an event does not parse as the same change of the same object.
pub fn webhook(input: &[u8]) {
    let owner = Owner::new("us-east-1", "000000000000");
    for event in webhook::parse(input).unwrap_or_default() {
        event.bus_entry(&owner, (1, 1));
        let again = webhook::parse(event.record(&owner, "rule", (1, 1)).as_bytes()).expect("a record is valid");
        let again = Vec::from_iter(again.iter().map(|one| (&one.key, one.event_type)));
        assert_eq!(again, [(&event.key, event.event_type)]);
    }
}
