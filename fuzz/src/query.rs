//! Fuzz targets for the query protocol of STS, and for KMS.

use stator_aws::{
    arn::Owner,
    query::{Envelope, Field, Layout, Parameters, QueryError},
};
use stator_item::json::Json;

/// A recursive structure with every kind of member, because no STS action has them all.
static LAYOUT: Layout = Layout::Structure(&[
    Field::new("S", &Layout::Text),
    Field::new("I", &Layout::Integer),
    Field::new("D", &Layout::Double),
    Field::new("B", &Layout::Boolean),
    Field::new("T", &Layout::Timestamp),
    Field::new("U", &Layout::Unsupported),
    Field::new("N", &LAYOUT),
    Field::new("L", &Layout::List { element: Some("member"), of: &LAYOUT }),
    Field::new("M", &Layout::Map { entry: Some("entry"), key: "key", value: "value", of: &LAYOUT }),
    Field::renamed("Flat", "F", &Layout::List { element: None, of: &Layout::Text }),
    Field::renamed("FlatMap", "G", &Layout::Map { entry: None, key: "k", value: "v", of: &Layout::Text }),
]);

/// Fuzzes the query protocol. The input is a form-encoded body. The response that echoes it, and every error, must be
/// well-formed XML.
pub fn query(input: &[u8]) {
    if let Err(error) = stator_sts_service::api::operation_of("", input) {
        assert_well_formed(&error.xml("urn:fuzz", "id"));
    }
    let Ok(parameters) = Parameters::parse("", input) else { return };
    let envelope = Envelope { action: "Echo", namespace: "urn:fuzz", request_id: "id" };
    assert_well_formed(&match parameters.to_json(&LAYOUT) {
        Ok(json) => envelope.with_json(&json, &LAYOUT),
        Err(error) => QueryError::from(error).xml("urn:fuzz", "id"),
    });
}

fn assert_well_formed(xml: &[u8]) {
    let xml = std::str::from_utf8(xml).expect("XML is UTF-8");
    assert!(!xml.contains(|character: char| character < ' ' && !"\t\n".contains(character)), "{xml}");
    let is_entity = |rest: &str| ["amp;", "lt;", "gt;", "#xD;"].iter().any(|name| rest.starts_with(name));
    assert!(xml.split('&').skip(1).all(is_entity), "{xml}");
    let mut open = Vec::new();
    for part in xml.split('<').skip(1) {
        let (tag, _) = part.split_once('>').expect("every tag ends");
        match tag.strip_prefix('/') {
            Some(name) => assert_eq!(open.pop(), Some(name), "{xml}"),
            None => open.extend(tag.split(' ').next()),
        }
    }
    assert!(open.is_empty(), "{xml}");
}

/// Fuzzes SNS requests, with their policies, URLs and notifications. The input is a form-encoded body.
pub fn sns(input: &[u8]) {
    if let Err(error) = stator_sns_model::api::fuzz::parse_any(input) {
        assert!((400..500).contains(&error.0.status), "{error:?}");
    }
}

/// Fuzzes KMS's DescribeKey. The input is the request body.
pub fn kms(input: &[u8]) {
    if let Err(stator_kms_service::api::KmsError(error)) =
        stator_kms_service::api::describe_key(input, &Owner::new("us-east-1", "0"))
    {
        assert!(error.status == 400 && Json::parse(&error.json()).is_some(), "{error:?}");
    }
}
