use super::*;

fn read(method: &str, uri: &str, headers: &[(&str, &str)]) -> Input {
    let request = headers
        .iter()
        .fold(http::Request::builder().method(method).uri(uri), |all, (name, value)| all.header(*name, *value));
    Input::read(&request.body(()).unwrap().into_parts().0, &["example.com".into(), "db.example.com:8000".into()])
}

#[test]
fn bucket_is_in_the_host_only_below_a_name_of_the_node() {
    for (host, bucket, key) in [
        ("127.0.0.1:8000", "a", "b//c+ "),
        ("db.example.com", "a", "b//c+ "),
        ("lake.example.org", "a", "b//c+ "),
        ("my.lake.db.example.com:8000", "my.lake", "a/b//c+ "),
        ("lake.localhost", "lake", "a/b//c+ "),
    ] {
        let input = read("GET", "/a/b//c+%20", &[("host", host)]);
        assert_eq!((input.bucket.as_str(), input.key.as_str()), (bucket, key), "{host}");
    }
}

#[test]
fn write_with_an_unknown_subresource_is_not_taken_for_a_write_of_the_object() {
    for (method, uri) in [("PUT", "/a/b?new"), ("DELETE", "/a/b?acl"), ("DELETE", "/a?website"), ("GET", "/a/b?cors")] {
        assert_eq!(read(method, uri, &[]).operation.unwrap_err().short_name(), "NotImplemented", "{uri}");
    }
    assert_eq!(read("GET", "/a/b?v=2", &[]).operation, Ok(Operation::GetObject));
    assert_eq!(read("PUT", "/b?x-id=PutObject", &[]).operation.unwrap_err().short_name(), "InvalidRequest");
}

#[test]
fn range_selects_bytes_or_is_ignored_or_refused() {
    let range = |header| byte_range(header, 10).map_err(|error| error.status);
    for (header, bytes) in [("bytes=0-0", 0..1), ("bytes=3-", 3..10), ("bytes=-20", 0..10), ("bytes=9-99", 9..10)] {
        assert_eq!(range(header), Ok(Some(bytes)), "{header}");
    }
    ["bytes=2-1", "bytes=0-1,3-4", "bytes=-", "items=0-1"].into_iter().for_each(|one| assert_eq!(range(one), Ok(None)));
    ["bytes=10-", "bytes=-0", "bytes=11-12"].into_iter().for_each(|one| assert_eq!(range(one), Err(416)));
}

#[test]
fn condition_on_the_etag_overrides_the_one_on_the_date() {
    let (before, after) = ("Thu, 01 Jan 1970 00:00:01 GMT", "Thu, 01 Jan 1970 00:00:02 GMT");
    let check = |headers: &[_]| read("GET", "/a/b", headers).is_modified("", "e", 2_500).map_err(|error| error.status);
    assert_eq!(check(&[("if-unmodified-since", before)]), Err(412));
    assert_eq!(check(&[("if-unmodified-since", before), ("if-match", "\"x\", \"e\"")]), Ok(true));
    assert_eq!(check(&[("if-modified-since", after)]), Ok(false));
    assert_eq!(check(&[("if-modified-since", before), ("if-none-match", "W/\"e\"")]), Ok(false));
}
