use super::*;
use crate::functions::protocol::LOG_BYTES_MAX;

fn request(code: &str) -> Request<'_> {
    Request { code: code.as_bytes(), event_json: br#"{"n":1}"#, now_ms: 1234 }
}

fn interpreter() -> Interpreter {
    Interpreter::new(Duration::from_secs(60)).unwrap()
}

fn evaluate(expression: &str) -> Reply {
    let imports = "import crypto from 'crypto'; import { parse, stringify } from 'querystring';";
    interpreter().run(&request(&format!("{imports} async function handler(event) {{ return {expression}; }}")))
}

#[test]
fn builtins_return_the_documented_values() {
    for (expression, expected) in [
        ("await Promise.resolve(event)", r#"{"n":1}"#),
        ("undefined", "null"),
        ("[Date.now(), +new Date(), +new (new Date().constructor)(), +new Date(5)]", "[1234,1234,1234,5]"),
        ("[globalThis.setTimeout, globalThis.performance, require('crypto') === crypto]", "[null,null,true]"),
        ("[btoa('a'), atob('YQ=='), Buffer.from('é?').toString('base64url')]", r#"["YQ==","a","w6k_"]"#),
        ("Buffer.concat([Buffer.from('w6k', 'base64'), Buffer.alloc(3, 'ab')]).toString()", r#""éaba""#),
        ("[Buffer.from('000102x', 'hex').slice(1).readUInt16BE(), Buffer.from('abab').lastIndexOf('ab')]", "[258,2]"),
        ("crypto.createHash('md5').update('a').update('bc').digest('hex')", r#""900150983cd24fb0d6963f7d28e17f72""#),
        ("parse('a=1&a=x+%C3%A9&b&__proto__=%=')", r#"{"a":["1","x é"],"b":"","__proto__":"%="}"#),
        ("stringify({ a: [1, 'x y'], b: null })", r#""a=1&a=x%20y&b=""#),
        ("new Uint8Array(2000000).length", "2000000"),
    ] {
        assert_eq!(evaluate(expression).expect(expression).result_json, expected, "{expression}");
    }
}

#[test]
fn restricted_features_and_exceeded_limits_fail_with_the_reason() {
    for (expression, reason) in [
        ("eval('1')", "eval is not supported"),
        ("new Function('')", "eval is not supported"),
        ("handler.constructor('')", "eval is not supported"),
        ("require('cloudfront')", "module 'cloudfront'"),
        ("new Uint8Array(2200000).length", "out of memory"),
        ("(function depth(n) { return n && 1 + depth(n - 1); })(100000)", "stack"),
        ("'x'.repeat(524288)", "the result exceeds"),
        ("new Promise(() => {})", "never settles"),
        ("event.missing.field", "function.js:1"),
    ] {
        let message = evaluate(expression).unwrap_err().to_string();
        assert!(message.contains(reason), "{expression}: {message}");
    }
}

#[test]
fn invalid_code_fails_with_the_reason() {
    for (code, reason) in [
        ("function handler(", "SyntaxError"),
        ("var other = 1; // comment", "named handler"),
        ("import cf from 'cloudfront';", "module 'cloudfront'"),
        ("import fs from 'fs';", "module 'fs'"),
    ] {
        let message = interpreter().run(&request(code)).unwrap_err().to_string();
        assert!(message.contains(reason), "{code}: {message}");
    }
}

#[test]
fn run_past_its_deadline_fails_despite_a_catch_block() {
    let code = "function handler() { try { for (let i = 0; i < 1e7; i++); } catch (error) {} }";
    let error = Interpreter::new(Duration::ZERO).unwrap().run(&request(code)).unwrap_err();
    assert!(error.to_string().contains("processor time"), "{error}");
}

#[test]
fn repeated_runs_share_bytecode_but_no_state() {
    let code = "var runs = 0; function handler() { return [++runs, Object.runs = (Object.runs || 0) + 1]; }";
    let mut interpreter = interpreter();
    let first = interpreter.compiled(code.as_bytes()).unwrap();
    for _ in 0..2 {
        assert_eq!(interpreter.run(&request(code)).unwrap().result_json, "[1,1]");
    }
    assert!(Rc::ptr_eq(&first, &interpreter.compiled(code.as_bytes()).unwrap()));
}

#[test]
fn long_log_is_truncated_and_survives_an_exception() {
    let reply = evaluate("console.log('a', event), console.log('é'.repeat(9000)), console.log('b'), missing");
    let Err(RunError::Function { logs, .. }) = reply else { panic!("the function must fail") };
    assert_eq!(logs, [r#"a {"n":1}"#.to_owned(), "é".repeat((LOG_BYTES_MAX - 11) / 2)]);
}
