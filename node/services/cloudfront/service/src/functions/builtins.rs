//! The native functions on which `builtins.js` builds. They take bytes as hexadecimal strings, so that Rust never
//! borrows a buffer that JavaScript can resize.

use crate::functions::protocol::LOG_BYTES_MAX;
use hmac::{Hmac, KeyInit, Mac};
use md5::{Digest, Md5};
use rquickjs::{Ctx, Function, Object, Result, TypedArray};
use std::{cell::RefCell, rc::Rc};

/// A module whose default export takes the [`host`] object and defines the globals.
pub const SOURCE: &str = include_str!("builtins.js");

/// The names and sources of the modules that `import` finds.
pub const MODULES: [(&str, &str); 4] = [
    ("buffer", "const m = require('buffer'); export default m; export const { Buffer } = m;"),
    ("cloudfront", "export default require('cloudfront');"),
    ("crypto", "const m = require('crypto'); export default m; export const { createHash, createHmac } = m;"),
    (
        "querystring",
        "const m = require('querystring'); export default m;
         export const { parse, stringify, decode, encode, escape, unescape } = m;",
    ),
];

#[derive(Default)]
pub struct Log {
    pub entries: Vec<String>,
    bytes: usize,
}

impl Log {
    fn push(&mut self, entry: &str) {
        if let Some(room) = LOG_BYTES_MAX.checked_sub(self.bytes + 1) {
            self.entries.push(entry[..entry.floor_char_boundary(room)].to_owned());
            self.bytes += entry.len() + 1;
        }
    }
}

pub fn host<'js>(ctx: &Ctx<'js>, now_ms: u64, log: Rc<RefCell<Log>>) -> Result<Object<'js>> {
    let encode_utf8 = |ctx: Ctx<'js>, text: String| TypedArray::<u8>::new_copy(ctx, text.as_bytes());
    let decode_utf8 = |data: String| hex::decode(data).ok().map(|data| String::from_utf8_lossy(&data).into_owned());
    let host = Object::new(ctx.clone())?;
    host.set("now", now_ms as f64)?;
    host.set("log", Function::new(ctx.clone(), move |entry: String| log.borrow_mut().push(&entry))?)?;
    host.set("encodeUtf8", Function::new(ctx.clone(), encode_utf8)?)?;
    host.set("decodeUtf8", Function::new(ctx.clone(), decode_utf8)?)?;
    host.set("digest", Function::new(ctx.clone(), digest)?)?;
    Ok(host)
}

/// Returns the hash of `data`, or its HMAC if there is a key.
fn digest(algorithm: String, key: Option<String>, data: String) -> Option<String> {
    let (key, data) = (key.map(hex::decode).transpose().ok()?, hex::decode(data).ok()?);
    let algorithm = match (algorithm.as_str(), &key) {
        ("md5", None) => return Some(hex::encode(Md5::digest(&data))),
        ("md5", Some(key)) => {
            let mut mac = Hmac::<Md5>::new_from_slice(key).ok()?;
            mac.update(&data);
            return Some(hex::encode(mac.finalize().into_bytes()));
        }
        ("sha1", _) => ring::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        ("sha256", _) => ring::hmac::HMAC_SHA256,
        _ => return None,
    };
    Some(match key {
        Some(key) => hex::encode(ring::hmac::sign(&ring::hmac::Key::new(algorithm, &key), &data)),
        None => hex::encode(ring::digest::digest(algorithm.digest_algorithm(), &data)),
    })
}
