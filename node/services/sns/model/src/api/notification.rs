//! The JSON that subscribers receive, with the members in AWS's order and layout.
//!
//! Source: Amazon SNS Developer Guide, "Parsing Amazon SNS message formats" and "Verifying the signatures of Amazon SNS
//! messages"; AWS Lambda Developer Guide, "Invoking Lambda functions with Amazon SNS notifications".

use crate::{
    api::message::{Attribute, AttributeKind, Message},
    state::Protocol,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_aws::{
    date_time,
    render::{self, Object},
};
use stator_item::Uuid;

/// The only signature version that Stator writes: RSA with SHA-256.
const SIGNATURE_VERSION: &str = "2";
/// The members that a signature covers, in the order in which they are signed.
const SIGNED_MEMBERS: [&str; 8] =
    ["Message", "MessageId", "Subject", "SubscribeURL", "Timestamp", "Token", "TopicArn", "Type"];

/// Signs notifications.
pub trait Sign {
    /// Returns the signature of `text` in base64.
    fn sign(&self, text: &str) -> String;
    /// Returns the URL of the certificate that verifies the signatures.
    fn certificate_url(&self) -> &str;
}

/// The placeholders of a cluster without a key. They are well-formed, because typed parsers of the event require that.
pub struct Unsigned;

impl Sign for Unsigned {
    fn sign(&self, _: &str) -> String {
        "UNSIGNED".to_owned()
    }

    fn certificate_url(&self) -> &str {
        "https://unsigned.invalid/unsigned.pem"
    }
}

/// A message on its way to one subscription.
pub struct Notification<'a> {
    /// The content.
    pub message: &'a Message,
    /// The `MessageId` that Publish returned.
    pub id: Uuid,
    /// The `SequenceNumber` of a FIFO topic's message.
    pub sequence_number: Option<String>,
    /// The time of the Publish request, in milliseconds since 1970.
    pub published_ms: u64,
    /// The topic's ARN.
    pub topic_arn: &'a str,
    /// The subscription's protocol.
    pub protocol: Protocol,
    /// The URL that deletes the subscription.
    pub unsubscribe_url: &'a str,
}

type Members<'a> = Vec<(&'static str, &'a str)>;

impl Notification<'_> {
    /// Returns the body for a queue or an HTTP endpoint. As in AWS, the messages of FIFO topics have no signature.
    pub fn json(&self, signer: &dyn Sign) -> Vec<u8> {
        let (id, timestamp) = (self.id.to_string(), timestamp(self.published_ms));
        let mut members = self.members(&id, &timestamp);
        let signature = self.sequence_number.is_none().then(|| signer.sign(&signed_text(&members)));
        members.extend(signature.iter().flat_map(|signature| signature_members(signature, signer)));
        members.push(("UnsubscribeURL", self.unsubscribe_url));
        let mut out = open_object(&members);
        for (index, (name, attribute)) in self.message.attributes.iter().enumerate() {
            let separator = if index == 0 { ",\n  \"MessageAttributes\" : {\n    " } else { ",\n    " };
            out.extend_from_slice(separator.as_bytes());
            render::string(name, &mut out);
            out.extend_from_slice(b" : ");
            write_attribute(&attribute.data_type, attribute, &mut out);
        }
        out.extend_from_slice(if self.message.attributes.is_empty() { "\n}" } else { "\n  }\n}" }.as_bytes());
        out
    }

    /// Returns the event for a function. As in AWS, the types `Number` and `String.Array` become `String`.
    pub fn lambda_event(&self, subscription_arn: &str, signer: &dyn Sign) -> Vec<u8> {
        let (id, timestamp) = (self.id.to_string(), timestamp(self.published_ms));
        let mut members = self.members(&id, &timestamp);
        let signature = signer.sign(&signed_text(&members));
        members.extend([("SignatureVersion", SIGNATURE_VERSION), ("Signature", &signature)]);
        members.extend([("SigningCertUrl", signer.certificate_url()), ("UnsubscribeUrl", self.unsubscribe_url)]);

        let mut out = br#"{"Records":[{"EventSource":"aws:sns","EventVersion":"1.0","EventSubscriptionArn":"#.to_vec();
        render::string(subscription_arn, &mut out);
        out.extend_from_slice(br#","Sns":"#);
        let mut sns = Object::begin(&mut out);
        for (name, value) in members {
            if name == "Message" && self.message.subject.is_none() {
                sns.member("Subject").extend_from_slice(b"null");
            }
            render::string(value, sns.member(name));
        }
        let mut attributes = Object::begin(sns.member("MessageAttributes"));
        for (name, attribute) in &self.message.attributes {
            let data_type = if attribute.kind() == Some(AttributeKind::Binary) { "Binary" } else { "String" };
            write_attribute(data_type, attribute, attributes.member(name));
        }
        attributes.end();
        sns.end();
        out.extend_from_slice(b"}]}");
        out
    }

    fn members<'m>(&'m self, id: &'m str, timestamp: &'m str) -> Members<'m> {
        let members = [
            ("Type", Some("Notification")),
            ("MessageId", Some(id)),
            ("SequenceNumber", self.sequence_number.as_deref()),
            ("TopicArn", Some(self.topic_arn)),
            ("Subject", self.message.subject.as_deref()),
            ("Message", Some(self.message.text_for(self.protocol))),
            ("Timestamp", Some(timestamp)),
        ];
        members.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

/// Returns the `SubscriptionConfirmation` message. `endpoint_url` is the URL at which subscribers reach the cluster.
pub fn confirmation(
    (id, sent_ms): (Uuid, u64),
    topic_arn: &str,
    token: &str,
    endpoint_url: &str,
    signer: &dyn Sign,
) -> Vec<u8> {
    let (id, timestamp) = (id.to_string(), timestamp(sent_ms));
    let url = format!("{endpoint_url}/?Action=ConfirmSubscription&TopicArn={topic_arn}&Token={token}");
    let text = format!(
        "You have chosen to subscribe to the topic {topic_arn}.\nTo confirm the subscription, visit the SubscribeURL \
         included in this message."
    );
    let mut members: Members<'_> = vec![("Type", "SubscriptionConfirmation"), ("MessageId", &id), ("Token", token)];
    members.extend([("TopicArn", topic_arn), ("Message", &text), ("SubscribeURL", &url), ("Timestamp", &timestamp)]);
    let signature = signer.sign(&signed_text(&members));
    members.extend(signature_members(&signature, signer));
    [&open_object(&members)[..], b"\n}"].concat()
}

/// Returns the `UnsubscribeURL`. Without the subscription's token, the request must be signed.
pub fn unsubscribe_url(endpoint_url: &str, subscription_arn: &str, token: Option<&str>) -> String {
    let token = token.map(|token| format!("&Token={token}")).unwrap_or_default();
    format!("{endpoint_url}/?Action=Unsubscribe&SubscriptionArn={subscription_arn}{token}")
}

/// Returns the `SequenceNumber` of the message with this number. Like AWS's, it always has 20 digits.
pub fn sequence_number(number: u64) -> String {
    (10_u128.pow(19) + u128::from(number)).to_string()
}

fn timestamp(ms: u64) -> String {
    date_time::milliseconds(ms) + "Z"
}

fn signed_text(members: &Members<'_>) -> String {
    let signed = SIGNED_MEMBERS.iter().filter_map(|signed| members.iter().find(|(name, _)| name == signed));
    signed.flat_map(|(name, value)| [name, "\n", value, "\n"]).collect()
}

fn signature_members<'a>(signature: &'a str, signer: &'a dyn Sign) -> [(&'static str, &'a str); 3] {
    [("SignatureVersion", SIGNATURE_VERSION), ("Signature", signature), ("SigningCertURL", signer.certificate_url())]
}

/// Writes the members of an object with one on each line, and leaves the object open.
fn open_object(members: &Members<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    for (index, (name, value)) in members.iter().enumerate() {
        out.extend_from_slice(format!("{}\n  \"{name}\" : ", if index == 0 { '{' } else { ',' }).as_bytes());
        render::string(value, &mut out);
    }
    out
}

fn write_attribute(data_type: &str, attribute: &Attribute, out: &mut Vec<u8>) {
    let mut object = Object::begin(out);
    render::string(data_type, object.member("Type"));
    match attribute.kind() {
        Some(AttributeKind::Binary) => render::string(&STANDARD.encode(&attribute.value), object.member("Value")),
        _ => render::string(&String::from_utf8_lossy(&attribute.value), object.member("Value")),
    }
    object.end();
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    /// Returns the signed text as its signature.
    struct Echo;

    impl Sign for Echo {
        fn sign(&self, text: &str) -> String {
            text.to_owned()
        }

        fn certificate_url(&self) -> &str {
            "cert"
        }
    }

    const ID: &str = "00000000-0000-0000-0000-000000000001";

    fn notification(message: &Message) -> Notification<'_> {
        let (id, protocol, sequence_number) = (Uuid(1), Protocol::Sqs, None);
        Notification { message, id, sequence_number, published_ms: 5, topic_arn: "t", protocol, unsubscribe_url: "u" }
    }

    #[test]
    fn notification_has_the_layout_of_aws() {
        let attribute = |data_type: &str| Attribute { data_type: data_type.to_owned(), value: "1".into() };
        let attributes = [("b".to_owned(), attribute("Binary")), ("n".to_owned(), attribute("Number"))].into();
        let message =
            Message { text: "hi".to_owned(), subject: Some("s".to_owned()), attributes, ..Message::default() };
        let expected = r#"{
  "Type" : "Notification",
  "MessageId" : "00000000-0000-0000-0000-000000000001",
  "TopicArn" : "t",
  "Subject" : "s",
  "Message" : "hi",
  "Timestamp" : "1970-01-01T00:00:00.005Z",
  "SignatureVersion" : "2",
  "Signature" : "UNSIGNED",
  "SigningCertURL" : "https://unsigned.invalid/unsigned.pem",
  "UnsubscribeURL" : "u",
  "MessageAttributes" : {
    "b" : {"Type":"Binary","Value":"MQ=="},
    "n" : {"Type":"Number","Value":"1"}
  }
}"#;
        assert_eq!(String::from_utf8(notification(&message).json(&Unsigned)).unwrap(), expected);
    }

    #[test]
    fn lambda_event_has_subject_and_attributes_even_when_empty() {
        let message = Message { text: "hi".to_owned(), ..Message::default() };
        let event: Value = serde_json::from_slice(&notification(&message).lambda_event("s", &Echo)).unwrap();
        let time = "1970-01-01T00:00:00.005Z";
        let sns = json!({
            "Type": "Notification", "MessageId": ID, "TopicArn": "t", "Subject": null, "Message": "hi",
            "Timestamp": time, "SignatureVersion": "2", "SigningCertUrl": "cert", "UnsubscribeUrl": "u",
            "Signature": format!("Message\nhi\nMessageId\n{ID}\nTimestamp\n{time}\nTopicArn\nt\nType\nNotification\n"),
            "MessageAttributes": {},
        });
        let record =
            json!({ "EventSource": "aws:sns", "EventVersion": "1.0", "EventSubscriptionArn": "s", "Sns": sns });
        assert_eq!(event, json!({ "Records": [record] }));
    }

    proptest! {
        #[test]
        fn any_text_survives_storage_and_the_notification(text in any::<String>(), value in any::<String>()) {
            let attribute = Attribute { data_type: "String".to_owned(), value: value.clone().into() };
            let message = Message { text, attributes: [("a".to_owned(), attribute)].into(), ..Message::default() };
            let stored: Message = stator_format::decode(&stator_format::encode(&message, 0)).unwrap();
            let json: Value = serde_json::from_slice(&notification(&stored).json(&Echo)).unwrap();
            prop_assert_eq!(&json["Message"], &json!(message.text));
            prop_assert_eq!(&json["MessageAttributes"]["a"]["Value"], &json!(value));
        }
    }
}
