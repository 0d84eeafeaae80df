//! Tests the garbage collection of the content of layers.

use super::functions::{FUNCTIONS, Node, json_of, zipped};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use stator_environment::Environment;
use stator_lambda_service::StoredCode;
use std::time::Duration;

#[tokio::test]
async fn garbage_collection_keeps_a_layer_until_it_is_deleted_and_no_function_version_uses_it() {
    let mut node = Node::start().await;
    let (cluster, environment) = (node.edge.cluster.clone(), Environment::system());
    let code = StoredCode::new(cluster.clone(), cluster, environment.clone());
    let sweep = || code.sweep(Duration::from_secs(3_600), environment.clock.wall_ms() + 2 * 3_600_000);
    let mut arns = Vec::new();
    for text in ["first", "second"] {
        let content = json!({ "Content": { "ZipFile": STANDARD.encode(zipped(text)) } });
        let published = node.send("POST", "/2018-10-31/layers/l/versions", content.to_string()).await;
        assert_eq!(published.status, 201, "{}", published.text());
        arns.push(json_of(&published)["LayerVersionArn"].clone());
    }
    assert_eq!(sweep().await, Ok(0));

    let created = node.create("f", json!({ "Layers": [arns[0]], "Publish": true })).await;
    assert_eq!(created.status, 201, "{}", created.text());
    assert_eq!(node.send("DELETE", "/2018-10-31/layers/l/versions/1", "").await.status, 204);
    let update = json!({ "Layers": [arns[1]] }).to_string();
    assert_eq!(node.send("PUT", &format!("{FUNCTIONS}/f/configuration"), update).await.status, 200);
    assert_eq!(sweep().await, Ok(0), "version 1 of the function still uses the layer");

    assert_eq!(node.send("DELETE", &format!("{FUNCTIONS}/f?Qualifier=1"), "").await.status, 204);
    assert_eq!(sweep().await, Ok(1));
}
