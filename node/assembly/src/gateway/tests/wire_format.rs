//! Byte-exact tests of replies, which strict clients depend on. Dates and request ids are not compared.

use super::fixture::{Edge, no_auth, with_timeout};
use stator_gateway::Settings;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Headers excluded from comparison, because they vary between replies or are added by the HTTP layer.
const NOT_COMPARED: [&str; 4] = ["date", "x-amzn-requestid", "server", "connection"];

/// Sends one request on a new connection, and returns the reply's status line, sorted headers and body.
async fn exchange(edge: &Edge, head: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(edge.address).await.expect("connecting to the gateway should succeed");
    let length = body.len();
    let sent = format!("{head}\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(sent.as_bytes()).await.expect("sending should succeed");
    let mut reply = String::new();
    with_timeout(stream.read_to_string(&mut reply)).await.expect("the reply should be complete");
    let (head, body) = reply.split_once("\r\n\r\n").expect("the reply should have headers and a body");
    let mut lines = head.split("\r\n");
    let status = lines.next().unwrap_or_default();
    let mut headers: Vec<&str> = lines.filter(|line| !NOT_COMPARED.iter().any(|name| line.starts_with(name))).collect();
    headers.sort_unstable();
    format!("{status}\n{}\n\n{body}", headers.join("\n"))
}

/// Builds an expected JSON reply. Callers hard-code the checksum, because computing it here would test nothing.
fn json(status: &str, crc32: u32, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\ncontent-length: {length}\ncontent-type: application/x-amz-json-1.0\n\
         x-amz-crc32: {crc32}\n\n{body}"
    )
}

fn target(operation: &str) -> String {
    format!(
        "POST / HTTP/1.1\r\nx-amz-target: DynamoDB_20120810.{operation}\r\ncontent-type: application/x-amz-json-1.0"
    )
}

const NOT_THE_PROTOCOL: &str =
    "HTTP/1.1 404 Not Found\ncontent-length: 29\nx-amz-crc32: 3552371480\n\n<UnknownOperationException/>\n";

#[tokio::test]
async fn request_with_the_wrong_method_path_or_headers_gets_a_404_without_a_json_body() {
    let edge = Edge::start(no_auth()).await;
    let list = "POST / HTTP/1.1\r\nx-amz-target: DynamoDB_20120810.ListTables";
    for head in [
        "POST / HTTP/1.1",
        list,
        &format!("{list}\r\ncontent-type: application/x-www-form-urlencoded"),
        &format!("{list}\r\ncontent-type: text/plain; a=application/json"),
        &format!("{list}\r\ncontent-type: application/x-amz-json-2.0"),
        "POST /other HTTP/1.1\r\ncontent-type: application/x-amz-json-1.0",
        "POST /metrics HTTP/1.1",
        "PUT / HTTP/1.1",
        "DELETE / HTTP/1.1",
        "OPTIONS / HTTP/1.1",
        "GET /other HTTP/1.1",
    ] {
        assert_eq!(exchange(&edge, head, "{}").await, NOT_THE_PROTOCOL, "{head}");
    }
}

#[tokio::test]
async fn all_json_content_types_are_accepted() {
    let edge = Edge::start(no_auth()).await;
    let expected = json("200 OK", 1_315_925_753, r#"{"TableNames":[]}"#);
    for content_type in [
        "application/x-amz-json-1.0",
        "application/x-amz-json-1.1",
        "application/json",
        "application/json; charset=utf-8",
        "Application/X-AMZ-JSON-1.0 ;charset=utf-8",
    ] {
        let head =
            format!("POST / HTTP/1.1\r\nx-amz-target: DynamoDB_20120810.ListTables\r\ncontent-type: {content_type}");
        assert_eq!(exchange(&edge, &head, "{}").await, expected, "{content_type}");
    }
}

#[tokio::test]
async fn unknown_target_is_rejected_before_checking_signature_or_body() {
    let edge = Edge::start(Settings::default()).await;
    let unknown = r#"{"__type":"com.amazon.coral.service#UnknownOperationException"}"#;
    let expected = json("400 Bad Request", 1_368_724_161, unknown);
    let untargeted = "POST / HTTP/1.1\r\ncontent-type: application/x-amz-json-1.0";
    for head in [
        untargeted.to_owned(),
        format!("{untargeted}\r\nx-amz-target: "),
        format!("{untargeted}\r\nx-amz-target: ListTables"),
        format!("{untargeted}\r\nx-amz-target: DynamoDB_20111205.ListTables"),
        format!("{untargeted}\r\nx-amz-target: dynamodb_20120810.ListTables"),
        format!("{untargeted}\r\nx-amz-target: DynamoDBStreams_20120810.ListTables"),
        target("listTables"),
        target("ListTables2"),
    ] {
        for body in ["", "{", "{}"] {
            assert_eq!(exchange(&edge, &head, body).await, expected, "{head} {body}");
        }
    }
}

#[tokio::test]
async fn invalid_json_gets_serialization_exception_without_message() {
    let edge = Edge::start(no_auth()).await;
    let refusal = r#"{"__type":"com.amazon.coral.service#SerializationException"}"#;
    let expected = json("400 Bad Request", 3_948_637_019, refusal);
    for body in ["", " ", "{", "{\"Limit\":}", "{} {}", "{'Limit':1}"] {
        assert_eq!(exchange(&edge, &target("ListTables"), body).await, expected, "{body:?}");
    }
}

#[tokio::test]
async fn missing_or_malformed_credentials_get_exact_aws_error_replies() {
    let edge = Edge::start(Settings::default()).await;
    let list = target("ListTables");
    let missing = concat!(
        r#"{"__type":"com.amazon.coral.service#MissingAuthenticationTokenException","#,
        r#""message":"Request is missing Authentication Token"}"#
    );
    assert_eq!(exchange(&edge, &list, "{}").await, json("400 Bad Request", 2_088_342_776, missing));

    let incomplete = |text: &str| {
        format!(r#"{{"__type":"com.amazon.coral.service#IncompleteSignatureException","message":"{text}"}}"#)
    };
    let everything = "Authorization header requires 'Credential' parameter. Authorization header requires 'Signature' \
                      parameter. Authorization header requires 'SignedHeaders' parameter. \
                      Authorization header requires \
                      existence of either a 'X-Amz-Date' or a 'Date' header. Authorization=AWS4-HMAC-SHA256";
    for (authorization, crc32, text) in [
        ("AWS4-HMAC-SHA256", 3_707_026_857, everything.to_owned()),
        (
            "AWS4-HMAC-SHA256 Credential=a, Signature=b, SignedHeaders=c",
            51_815_188,
            "Authorization header requires existence of either a 'X-Amz-Date' or a 'Date' header. \
             Authorization=AWS4-HMAC-SHA256 Credential=a, Signature=b, SignedHeaders=c"
                .to_owned(),
        ),
    ] {
        let head = format!("{list}\r\nauthorization: {authorization}");
        assert_eq!(exchange(&edge, &head, "{}").await, json("400 Bad Request", crc32, &incomplete(&text)));
    }
}

#[tokio::test]
async fn health_check_reply_matches_dynamodb() {
    let edge = Edge::start(Settings::default()).await;
    let reply = exchange(&edge, "GET / HTTP/1.1", "").await;
    let expected = "HTTP/1.1 200 OK\ncontent-length: 45\ncontent-type: text/plain; charset=utf-8\n\
                    x-amz-crc32: 4124901833\n\nhealthy: dynamodb.eu-central-1.amazonaws.com ";
    assert_eq!(reply, expected);
}
