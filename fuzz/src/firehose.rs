//! The fuzz target for Firehose.

use stator_aws::{arn::Owner, model::Input};
use stator_firehose_service::api::{
    DESTINATION_ID, describe,
    generated::{CreateDeliveryStreamInput, UpdateDestinationInput},
    object_key, stream_of, updated_destination,
};

/// Fuzzes destinations and their prefixes. The input is the body of CreateDeliveryStream.
pub fn request(input: &[u8]) {
    let owner = Owner::new("r", "000000000000");
    let Ok(request) = CreateDeliveryStreamInput::parse(input) else { return };
    let Ok(stream) = stream_of(request, &owner, 1, 0) else { return };
    for time_ms in [0, 1_800_000_000_000, u64::MAX] {
        let key = object_key(&stream, time_ms, &|| u128::MAX).expect("a valid destination has a key at any time");
        assert!(key.len() <= 1_024, "a key must fit S3's limit");
    }
    let update = UpdateDestinationInput {
        current_delivery_stream_version_id: "1".to_owned(),
        destination_id: DESTINATION_ID.to_owned(),
        extended_s3_destination_update: describe(&owner, &stream, None)
            .destinations
            .remove(0)
            .extended_s3_destination_description,
        ..UpdateDestinationInput::default()
    };
    let updated = updated_destination(&stream, update).expect("a described destination is valid");
    assert_eq!(updated.destination, stream.destination, "a described destination must be accepted unchanged");
}
