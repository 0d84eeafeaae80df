use super::*;
use std::{fs, os::unix::fs::PermissionsExt};

fn key(digit: &str) -> Option<Source> {
    Some(Source::Command(format!("echo {}", digit.repeat(64))))
}

async fn start(data: &Path, master: Option<Source>, old_master: Option<Source>) -> Result<Encryption, ServerError> {
    let settings = EncryptionSettings { master, old_master, ..EncryptionSettings::default() };
    let keys = UnlockedKeys::obtain(data, &settings).await?;
    keys.commit(&DataDirectory::open(data)?)
}

async fn error(data: &Path, master: Option<Source>) -> String {
    start(data, master, None).await.expect_err("the start should fail").to_string()
}

/// One test for all cases, because a child process of a parallel test would briefly inherit the directory's lock.
#[tokio::test]
async fn directory_unlocks_only_with_its_master_key_which_can_be_replaced() {
    let parent = tempfile::tempdir().expect("create a temporary directory");
    let (data, key_file) = (parent.path().join("data"), parent.path().join("key"));
    fs::write(&key_file, "2".repeat(64)).expect("write the file");
    fs::set_permissions(&key_file, fs::Permissions::from_mode(0o644)).expect("set the permissions");
    let (file, random) = (Source::File(key_file.clone()), Source::Command("head -c 32 /dev/urandom | base64".into()));
    for (master, words) in [
        (file.clone(), "chmod 600"),
        (random, "just encrypted"),
        (Source::Command("exit 1".into()), "the command failed"),
        (Source::Command("echo short".into()), "expected 32 bytes"),
        (Source::Variable("STATOR_TEST_UNSET".into()), "not set"),
    ] {
        let error = error(&data, Some(master)).await;
        assert!(error.contains(words) && !data.exists(), "{error}");
    }

    assert!(!start(&data, None, None).await.expect("a plain start").is_on());
    let first = start(&data, key("1"), None).await.expect("switch encryption on").current_key();
    assert!(error(&data, None).await.contains("--master-key"));
    assert!(error(&data, key("2")).await.contains("not the master key"));
    assert_eq!(start(&data, key("2"), key("1")).await.expect("change the master key").current_key(), first);
    assert!(error(&data, key("1")).await.contains("not the master key"));
    fs::set_permissions(&key_file, fs::Permissions::from_mode(0o600)).expect("set the permissions");
    assert_eq!(start(&data, Some(file), None).await.expect("the same key from a file").current_key(), first);
}

#[test]
fn small_file_stays_readable_when_it_is_encrypted_and_is_bound_to_its_name() {
    let data = tempfile::tempdir().expect("create a temporary directory");
    let (path, encryption) = (data.path().join("node.pem"), Encryption::new(DataKeys::generate()));
    files::rewrite(&path, &encryption).expect("a missing file is skipped");
    files::write(&path, &Encryption::default(), b"secret").expect("write the file");
    assert_eq!(files::read(&path, &encryption).expect("a plain file is readable").as_slice(), b"secret");
    files::rewrite(&path, &encryption).expect("rewrite the file");
    assert!(!fs::read(&path).expect("read the file").windows(6).any(|window| window == b"secret"));
    assert_eq!(files::read(&path, &encryption).expect("decrypt the file").as_slice(), b"secret");
    fs::rename(&path, data.path().join("ca.pem")).expect("rename the file");
    assert!(files::read(&data.path().join("ca.pem"), &encryption).is_err());
}
