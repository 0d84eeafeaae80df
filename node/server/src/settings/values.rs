//! Parsers for individual flag values. Each error describes the expected format.

use super::time;
use stator_cluster::admin::Size;
use std::{
    net::{SocketAddr, ToSocketAddrs},
    time::Duration,
};

pub fn host_and_port(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.to_owned()),
        _ => Err("expected HOST:PORT, such as 127.0.0.1:8000".to_owned()),
    }
}

pub fn address(text: &str) -> Result<SocketAddr, String> {
    let mut found =
        host_and_port(text)?.to_socket_addrs().map_err(|error| format!("cannot resolve the host: {error}"))?;
    found.next().ok_or_else(|| "the host has no address".to_owned())
}

pub fn positive_time(text: &str) -> Result<Duration, String> {
    let time = time::duration(text)?;
    if time.is_zero() { Err("the duration must be greater than zero".to_owned()) } else { Ok(time) }
}

pub fn lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = time::duration(text)?;
    if lifetime.is_zero() { Err("the lifetime must be greater than zero".to_owned()) } else { Ok(lifetime) }
}

/// Parses an origin in the form that browsers send in the `Origin` header, or `*`.
pub fn origin(text: &str) -> Result<String, String> {
    let host = text.split_once("://").map(|(_, host)| host);
    if matches!(text, "*" | "null") || host.is_some_and(|host| !host.is_empty() && !host.contains('/')) {
        Ok(text.to_ascii_lowercase())
    } else {
        Err("expected SCHEME://HOST or SCHEME://HOST:PORT, without a path, or *".to_owned())
    }
}

pub fn region(text: &str) -> Result<String, String> {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=40).contains(&text.len()) && text.bytes().all(allowed) {
        Ok(text.to_owned())
    } else {
        Err("a region must be 1 to 40 lowercase letters, digits or hyphens".to_owned())
    }
}

pub fn account_id(text: &str) -> Result<String, String> {
    if text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit()) {
        Ok(text.to_owned())
    } else {
        Err("an account ID must be 12 digits".to_owned())
    }
}

/// Parses a size. A number without a unit is in bytes, and is rejected between 0 and 1 MiB (exclusive), where the unit
/// was probably forgotten.
pub fn size(text: &str) -> Result<Size, String> {
    let size: Size = text.parse()?;
    let number = text.trim();
    if (1..(1 << 20)).contains(&size.0) && !number.ends_with(char::is_alphabetic) {
        return Err(format!("a size without a unit is in bytes: add a unit, such as {number}MiB"));
    }
    Ok(size)
}

/// Parses `--functions-retry-delay` into seconds. A number without a unit is in seconds.
pub fn retry_delay_seconds(text: &str) -> Result<u64, String> {
    let seconds = match text.parse::<u64>() {
        Ok(seconds) => seconds,
        Err(_) => time::duration(text)?.as_secs(),
    };
    if (1..=3_600).contains(&seconds) { Ok(seconds) } else { Err("the delay must be between 1s and 1h".to_owned()) }
}

/// Parses `--background-rate`. Below 1 MiB/s, a chunk of a snapshot could run into its timeout.
pub fn background_rate(text: &str) -> Result<Size, String> {
    let size: Size = text.parse()?;
    if size.0 >= 1 << 20 { Ok(size) } else { Err("the rate must be at least 1MiB".to_owned()) }
}

/// Parses `--stream-quota` and `--messages-quota`. A partition tracks the size of its stream records only to within
/// 1 MiB, and that is also the size of one message, so a quota must be well above it.
pub fn quota(text: &str) -> Result<Size, String> {
    let size: Size = text.parse()?;
    if size.0 >= 4 << 20 { Ok(size) } else { Err("the quota must be at least 4MiB".to_owned()) }
}
