use super::*;
use crate::console::files::{EMBEDDED, EmbeddedFile};
use flate2::read::GzDecoder;
use http::Request;
use std::{fs, io::Read};

const CONFIG: Config<'static> = Config { authentication: Authentication::Key, region: "eu-west-1" };
const FILES: &[EmbeddedFile] = &[
    EmbeddedFile { name: "assets/main-1234.js", identity: b"script", gzip: b"compressed script" },
    EmbeddedFile { name: "index.html", identity: b"page", gzip: b"compressed page" },
];

fn head(method: &str, uri: &str, headers: &[(&str, &str)]) -> request::Parts {
    let mut request = Request::builder().method(method).uri(uri);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(()).expect("the request should be valid").into_parts().0
}

#[test]
fn requests_outside_the_console_are_not_answered() {
    for (method, uri, accept) in [
        ("POST", "/console/", "text/html"),
        ("GET", "/consoles", "text/html"),
        ("GET", "/metrics", "text/html"),
        ("GET", "/?Action=GetCallerIdentity", "text/html"),
        ("GET", "/", "*/*"),
    ] {
        assert!(respond(&head(method, uri, &[("accept", accept)]), &CONFIG).is_none(), "{method} {uri}");
    }
}

#[test]
fn browser_at_the_root_and_path_without_a_slash_are_redirected() {
    for (uri, accept) in [("/", "text/html,*/*;q=0.8"), ("/console", "*/*")] {
        let response = respond(&head("GET", uri, &[("accept", accept)]), &CONFIG).unwrap();
        assert_eq!(response.status(), StatusCode::FOUND);
        assert_eq!(response.headers()["location"], PATH);
    }
}

#[test]
fn config_names_the_authentication_region_and_version() {
    let response = respond(&head("GET", "/console/config.json", &[]), &CONFIG).unwrap();
    let config: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(config, serde_json::json!({ "authentication": "key", "region": "eu-west-1", "version": version }));
}

#[test]
fn views_get_the_index_page_and_only_existing_assets_are_cached() {
    for (path, status, media_type, cache_control) in [
        ("", 200, "text/html", NO_STORE),
        ("tables/orders.js", 200, "text/html", NO_STORE),
        ("assets/main-1234.js", 200, "text/javascript", IMMUTABLE),
        ("assets/main-5678.js", 404, "text/plain", NO_STORE),
        ("assets/../index.html", 404, "text/plain", NO_STORE),
    ] {
        let response = file(&Source::Embedded(FILES), path, false);
        let headers = response.headers();
        assert_eq!(response.status().as_u16(), status, "{path}");
        assert!(headers["content-type"].to_str().unwrap().starts_with(media_type), "{path}");
        assert_eq!(headers["cache-control"], cache_control, "{path}");
        assert_eq!(headers["content-security-policy"], CONTENT_SECURITY_POLICY, "{path}");
    }
}

#[test]
fn file_is_compressed_only_if_the_client_accepts_gzip() {
    for (accepted, is_gzip) in
        [("gzip, br", true), ("br, GZIP; q=0.5", true), ("gzip;q=0", false), ("gzipped", false), ("", false)]
    {
        let request = head("GET", PATH, &[("accept-encoding", accepted)]);
        let response = file(&Source::Embedded(FILES), "", accepts_gzip(&request.headers));
        assert_eq!(response.headers().contains_key("content-encoding"), is_gzip, "{accepted}");
        assert_eq!(response.into_body(), if is_gzip { "compressed page" } else { "page" }, "{accepted}");
    }
}

#[test]
fn every_embedded_file_decompresses_to_its_content_and_every_asset_has_a_known_type() {
    assert!(EMBEDDED.iter().any(|embedded| embedded.name == INDEX));
    for embedded in EMBEDDED {
        let (name, mut content) = (embedded.name, Vec::new());
        GzDecoder::new(embedded.gzip).read_to_end(&mut content).unwrap();
        assert!(content == embedded.identity, "{name}");
        assert!(!name.starts_with(ASSETS) || content_type(name) != "application/octet-stream", "{name}");
    }
}

#[test]
fn directory_is_read_for_each_request_and_files_outside_it_are_not_found() {
    let folder = tempfile::tempdir().unwrap();
    let (dist, secret) = (folder.path().join("dist"), folder.path().join("secret"));
    fs::create_dir_all(dist.join("assets")).unwrap();
    fs::write(&secret, "secret").unwrap();
    std::os::unix::fs::symlink(&secret, dist.join("assets/link")).unwrap();
    let source = Source::Directory(dist.clone());
    for content in ["first", "second"] {
        fs::write(dist.join("assets/main.js"), content).unwrap();
        let response = file(&source, "assets/main.js", true);
        assert_eq!(response.headers()["cache-control"], NO_STORE);
        assert_eq!(response.into_body(), content);
    }
    for path in ["assets/../../secret", "assets/link", "assets/"] {
        assert_eq!(file(&source, path, true).status(), StatusCode::NOT_FOUND, "{path}");
    }
}
