use super::*;

fn md5(content: &[u8]) -> String {
    STANDARD.encode(Md5::digest(content))
}

/// Returns the metadata files of an export with the data files `a.gz` and `b.gz`, which have three items each.
fn export() -> BTreeMap<&'static str, Vec<u8>> {
    let line = |name: &str| {
        let (checksum, key) = (md5(name.as_bytes()), format!("p/AWSDynamoDB/1/data/{name}"));
        format!("{}\n", serde_json::json!({"itemCount": 3, "md5Checksum": checksum, "dataFileS3Key": key}))
    };
    let files = (line("a.gz") + &line("b.gz")).into_bytes();
    let checksum = md5(&files).into_bytes();
    [(STARTED, vec![]), (SUMMARY, br#"{"itemCount":6}"#.to_vec()), (FILES, files), ("manifest-files.md5", checksum)]
        .into()
}

#[test]
fn export_is_rejected_unless_its_data_files_are_exactly_those_in_the_manifest() {
    let manifest = Manifest::parse(&export()).expect("the manifests are valid").expect("the folder is an export");
    assert_eq!(manifest.file("other/a.gz"), Some(DataFile { items: 3, md5: Md5::digest(b"a.gz").into() }));
    let check = |found: &[(&str, u64)]| manifest.check_listing(found.iter().copied());
    assert_eq!(check(&[("data/", 0), ("data/a.gz", 9), ("data/b.gz", 9)]), Ok(()));
    assert_eq!(check(&[("a.gz", 9)]), Err(ManifestError::Missing("b.gz".into())));
    assert_eq!(check(&[("a.gz", 0), ("b.gz", 9)]), Err(ManifestError::Missing("a.gz".into())));
    assert_eq!(check(&[]), Err(ManifestError::Missing("a.gz, b.gz".into())));
    assert_eq!(check(&[("a.gz", 9), ("b.gz", 9), ("c.gz", 9)]), Err(ManifestError::Unlisted("c.gz".into())));
}

#[test]
fn missing_damaged_or_inconsistent_manifests_are_rejected() {
    assert_eq!(Manifest::parse(&BTreeMap::new()), Ok(None));
    let only_started = [(STARTED, vec![])].into();
    assert_eq!(Manifest::parse(&only_started), Err(ManifestError::NoManifest(SUMMARY)));
    for (name, content, expected) in [
        (SUMMARY, None, "has no manifest-summary.json"),
        (FILES, None, "has no manifest-files.json"),
        (SUMMARY, Some(""), "damaged manifest-summary.json"),
        (FILES, Some(""), "the MD5 in manifest-files.md5"),
        (SUMMARY, Some(r#"{"itemCount":7}"#), "add up to 6, but manifest-summary.json has 7"),
        (SUMMARY, Some(r#"{"exportType":"INCREMENTAL_EXPORT"}"#), "incremental"),
        (SUMMARY, Some(r#"{"outputFormat":"PARQUET"}"#), "Parquet"),
    ] {
        let mut metadata = export();
        metadata.remove(name);
        metadata.extend(content.map(|content| (name, content.as_bytes().to_vec())));
        let error = Manifest::parse(&metadata).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn error_message_lists_ten_files_and_counts_the_rest() {
    assert!(name_list(&["a"; 12]).ends_with("a, a and 2 more"));
}
