//! The fuzz target for API Gateway's mapping templates.

use stator_api_gateway_model::templates::{ALLOCATED_BYTES_MAX, Template};

/// Fuzzes the parser and the interpreter. The input is a template, a zero byte and a request body.
pub fn template(input: &[u8]) {
    let input = String::from_utf8_lossy(input);
    let (source, body) = input.split_once('\0').unwrap_or((&input, ""));
    match Template::parse(source) {
        Ok(template) => {
            let variables = |_| serde_json::json!({"stage": "prod", "path": {"id": "1"}, "header": {"Host": "h"}});
            let Ok(output) = template.render(body, &variables) else { return };
            assert!(output.body.len() <= ALLOCATED_BYTES_MAX, "the output must respect the memory limit");
        }
        Err(error) => {
            let line = source.split('\n').nth(error.line - 1).expect("an error names a line of the template");
            assert!(error.column <= line.chars().count() + 1, "an error must name a column of its line");
        }
    }
}
