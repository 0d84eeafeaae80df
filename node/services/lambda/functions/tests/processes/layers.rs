//! Tests that functions find the files of their layers, with and without namespaces.

use crate::fixture::{Fixture, namespaces_allowed};
use serde_json::json;

const READS_LAYERS: &str = "import os, subprocess, shared, first
def handler(event, context):
    root = os.environ['STATOR_LAYERS_ROOT']
    tool = subprocess.check_output(['layer-tool'], text=True, stdin=subprocess.DEVNULL)
    return [shared.NAME, first.NAME, tool, root == '/opt', root + '/lib' in os.environ['LD_LIBRARY_PATH'].split(':')]
";

#[tokio::test]
async fn python_function_finds_the_packages_and_programs_of_its_layers_and_later_layers_win() {
    let has_namespaces = namespaces_allowed("layers under /opt");
    for namespaces in [true, false] {
        let fixture = Fixture::with_namespaces(namespaces);
        let mut deployment = fixture.python(READS_LAYERS);
        deployment.environment.insert("PYTHONPATH".to_owned(), "/nowhere".to_owned());
        deployment.layers = vec![
            fixture.layer(&[
                ("python/shared.py", "NAME = 'one'", false),
                ("python/lib/python3.11/site-packages/first.py", "NAME = 'one'", false),
            ]),
            fixture.layer(&[
                ("python/shared.py", "NAME = 'two'", false),
                ("bin/layer-tool", "#!/bin/sh\nprintf tool", true),
            ]),
        ];
        let expected = json!(["two", "one", "tool", namespaces && has_namespaces, true]);
        assert_eq!(fixture.answer(&deployment, "{}").await, expected);
        fixture.close().await;
    }
}

#[tokio::test]
async fn nodejs_function_can_require_and_import_the_packages_of_its_layers() {
    let fixture = Fixture::new();
    let layer = fixture.layer(&[
        ("nodejs/node_modules/a/index.js", "module.exports = 'any';", false),
        ("nodejs/node_modules/b/index.js", "module.exports = 'any';", false),
        ("nodejs/node20/node_modules/b/index.js", "module.exports = 'node20';", false),
    ]);
    let mut handlers = vec![("index.js", "exports.handler = async () => [require('a'), require('b')];")];
    if namespaces_allowed("importing from a layer") {
        handlers
            .push(("index.mjs", "import a from 'a'; import b from 'b'; export const handler = async () => [a, b];"));
    }
    for (file, code) in handlers {
        let mut deployment = fixture.deploy("nodejs20.x", "index.handler", &[(file, code, false)]);
        deployment.layers = vec![layer];
        assert_eq!(fixture.answer(&deployment, "{}").await, json!(["any", "node20"]), "{file}");
    }
    fixture.close().await;
}
