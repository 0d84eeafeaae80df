use crate::{
    master::{MasterError, Operation, ServerKey, Source, parse_key},
    *,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use proptest::{collection::vec, prelude::*};
use serde_json::{Value, json};

fn encryption() -> Encryption {
    Encryption::new(DataKeys::generate())
}

fn key(byte: u8) -> Key {
    Key::from_bytes(&[byte; 32]).expect("32 bytes")
}

fn vault() -> ServerKey {
    ServerKey::Vault { mount: "transit".to_owned(), name: "stator".to_owned() }
}

/// Stored files depend on these results. They were computed with Python's `cryptography` package.
#[test]
fn ciphers_match_an_independent_implementation() {
    let mut zeros = [0; 24];
    FileCipher::new(FileId { key: KeyId(0), salt: [2; 20] }, &key(1)).apply(1_000, &mut zeros);
    assert_eq!(hex::encode(zeros), "3094424a01bf93e7deb68bda088eec82aeb13599f151c470");
    let sealed = [vec![2; 20], hex::decode("0fc6a92e073a165ea99f1aed56d96448edc7f81684c3").expect("hex")].concat();
    assert_eq!(key(1).open("label", &sealed).expect("authentic").as_slice(), b"secret");
}

proptest! {
    #[test]
    fn any_range_of_a_file_decrypts_on_its_own(plain in vec(any::<u8>(), 0..2_000), a: usize, b: usize, base: u32) {
        let encryption = encryption();
        let cipher = encryption.create_cipher().expect("encryption is on");
        let mut stored = plain.clone();
        cipher.apply(base.into(), &mut stored);
        let (a, b) = (a % (plain.len() + 1), b % (plain.len() + 1));
        let (start, end) = (a.min(b), a.max(b));
        let id = FileId::from_header(&cipher.id().header()).expect("a header");
        let reader = encryption.open_cipher(id).expect("a known key");
        reader.apply(u64::from(base) + start as u64, &mut stored[start..end]);
        prop_assert_eq!(&stored[start..end], &plain[start..end]);
    }

    #[test]
    fn sealed_value_opens_only_unchanged_and_with_its_label(plain in vec(any::<u8>(), 0..200), at: usize) {
        let encryption = encryption();
        let mut sealed = encryption.seal("a", &plain);
        prop_assert_ne!(&sealed, &encryption.seal("a", &plain));
        prop_assert_eq!(encryption.open("a", &sealed).expect("authentic").to_vec(), plain);
        prop_assert!(encryption.open("b", &sealed).is_err());
        // A value with a changed magic number counts as plain, and fails its own format's checks.
        let at = 8 + at % (sealed.len() - 8);
        sealed[at] ^= 1;
        prop_assert!(encryption.open("a", &sealed).is_err());
    }

    #[test]
    fn parsers_accept_or_reject_any_input_without_a_panic(input in vec(any::<u8>(), 0..120)) {
        fuzz::parse_any(&input);
    }
}

#[test]
fn each_new_file_gets_another_key_stream() {
    let encryption = encryption();
    let streams = [(); 2].map(|()| {
        let mut zeros = [0; 32];
        encryption.create_cipher().expect("encryption is on").apply(0, &mut zeros);
        zeros
    });
    assert_ne!(streams[0], streams[1]);
}

#[test]
fn rotation_reaches_all_clones_and_keeps_old_values_readable() {
    let (original, mut backlog) = (encryption(), Backlog::default());
    let (clone, first, sealed) = (original.clone(), original.current_key(), original.seal("a", b"value"));
    original.set_keys(original.keys().expect("encryption is on").rotated());
    assert_eq!(clone.open("a", &sealed).expect("the old key is kept").as_slice(), b"value");
    for (key, bytes) in [(None, 1), (first, 10), (original.current_key(), 100)] {
        backlog.add(&clone, key, bytes);
    }
    assert_eq!(backlog, Backlog { plain_bytes: 1, old_key_bytes: 10 });
    assert!(matches!(encryption().open("a", &sealed), Err(EncryptionError::UnknownKey(_))));
}

#[test]
fn dropping_old_keys_keeps_only_the_audit_log_readable() {
    let files = encryption();
    let sealed = [files.seal("a", b"file"), files.for_audit_log().seal("a", b"line")];
    let readable =
        |keys: DataKeys| sealed.each_ref().map(|value| Encryption::new(keys.clone()).open("a", value).is_ok());
    let rotated = files.keys().expect("encryption is on").rotated();
    assert_eq!(readable(rotated.without(&Default::default())), [true, true]);
    assert_eq!(readable(rotated.without(&rotated.old_file_keys())), [false, true]);
    assert_eq!(readable(rotated.only_current()), [false, false]);
}

#[test]
fn encryption_that_is_off_copies_plain_values_and_refuses_sealed_ones() {
    let off = Encryption::default();
    assert_eq!(off.seal("a", b"value"), b"value");
    assert!(off.create_cipher().is_none() && !off.is_outdated(None));
    assert!(matches!(off.open("a", &encryption().seal("a", b"value")), Err(EncryptionError::NoKeys)));
}

#[test]
fn key_file_opens_only_with_its_wrapping_key() {
    let keys = DataKeys::generate().rotated();
    let bytes = KeyFile::new(&keys, &key(1), "local", vec![9]).encode();
    let file = KeyFile::decode(&bytes).expect("a key file");
    assert_eq!((file.master_kind.as_str(), file.wrapped_key.as_slice()), ("local", &[9][..]));
    assert_eq!(file.open(&key(1)).expect("the right key").encode().to_vec(), keys.encode().to_vec());
    assert!(matches!(file.open(&key(2)), Err(EncryptionError::NotAuthentic)));
    assert_eq!(KeyFile::decode(&bytes[..bytes.len() / 2]), Err(EncryptionError::Malformed));
    assert_eq!(KeyFile::decode(br#"{"format": 2}"#), Err(EncryptionError::Newer(2)));
}

#[test]
fn master_key_is_accepted_in_hexadecimal_or_base64_only_with_32_bytes() {
    for text in [format!("{}\n", "07".repeat(32)), STANDARD.encode([7; 32])] {
        assert_eq!(parse_key(text.as_bytes()).expect("a key").as_bytes(), &[7; 32][..]);
    }
    for text in [String::new(), "07".repeat(16), "07".repeat(64), "z".repeat(64), STANDARD.encode([7; 31])] {
        assert!(parse_key(text.as_bytes()).is_none(), "{text}");
    }
}

#[test]
fn source_parses_each_scheme_and_hides_the_text_of_a_command() {
    let parsed = |text: &str| text.parse::<Source>().map(|source| format!("{source:?}")).ok();
    for text in ["file:/a:b", "env:KEY", "vault:team/transit/a", "awskms:arn:aws:kms:eu-west-1:1:key/a"] {
        assert_eq!(parsed(text).as_deref(), Some(text));
    }
    assert_eq!(parsed("vault:a").as_deref(), Some("vault:transit/a"));
    assert_eq!(parsed("exec:echo password").as_deref(), Some("exec:..."));
    for text in ["", "file:", "/a", "vault:../sys/a", "vault:a?b", "vault:a/"] {
        assert_eq!(parsed(text), None, "{text}");
    }
}

#[test]
fn requests_and_responses_have_the_fields_of_vault_and_kms() {
    let kms = ServerKey::Kms("alias/a".to_owned());
    for (server, operation, request, response) in [
        (vault(), Operation::Encrypt, json!({"plaintext": "aW4="}), json!({"data": {"ciphertext": "out"}})),
        (vault(), Operation::Decrypt, json!({"ciphertext": "in"}), json!({"data": {"plaintext": "b3V0"}})),
        (
            kms.clone(),
            Operation::Encrypt,
            json!({"KeyId": "alias/a", "Plaintext": "aW4="}),
            json!({"CiphertextBlob": "b3V0"}),
        ),
        (kms, Operation::Decrypt, json!({"KeyId": "alias/a", "CiphertextBlob": "aW4="}), json!({"Plaintext": "b3V0"})),
    ] {
        assert_eq!(serde_json::from_slice::<Value>(&server.request(operation, b"in")).expect("JSON"), request);
        let output = server.response(operation, 200, response.to_string().as_bytes());
        assert_eq!(output.expect("success").as_slice(), b"out");
    }
}

#[test]
fn only_temporary_errors_of_a_key_server_count_as_unavailable() {
    for (status, body, is_temporary) in [
        (503, r#"{"errors": ["Vault is sealed"]}"#, true),
        (429, "", true),
        (400, r#"{"__type": "ThrottlingException"}"#, true),
        (400, r#"{"__type": "IncorrectKeyException"}"#, false),
        (403, r#"{"errors": ["permission denied"]}"#, false),
        (200, "<html>", false),
    ] {
        let error = vault().response(Operation::Decrypt, status, body.as_bytes()).expect_err("an error");
        assert_eq!(matches!(error, MasterError::Unavailable(_)), is_temporary, "{status} {body}");
    }
}
