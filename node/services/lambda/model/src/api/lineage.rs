//! Counts the function invocations that led to a request, to detect recursive loops. The count is the `Lineage` field
//! of the `X-Amzn-Trace-Id` header, which AWS SDKs forward from a function's environment (Lambda Developer Guide, "Use
//! Lambda recursive loop detection to prevent infinite loops").
//!
//! The format is `Lineage=1:NAME:COUNT`, where NAME is a hexadecimal identifier of the function. If there are several
//! entries, separated by `|`, the highest count applies. Stator counts all invocations in a chain, regardless of the
//! function.

use sha2::{Digest, Sha256};

/// The name of the AWS X-Ray trace header.
pub const TRACE_HEADER: &str = "x-amzn-trace-id";
const PREFIX: &str = "Lineage=";

/// Returns the number of invocations that led to a request with this trace header.
pub fn hops(trace: &str) -> u8 {
    let lineages = trace.split(';').filter_map(|part| part.trim().strip_prefix(PREFIX));
    let counts = lineages.flat_map(|lineage| lineage.split('|')).filter_map(|one| one.rsplit(':').next()?.parse().ok());
    counts.map(|count: u64| u8::try_from(count).unwrap_or(u8::MAX)).max().unwrap_or(0)
}

/// Returns the trace header for an invocation of `function`. Its `Lineage` field, which counts chained invocations to
/// detect loops, is set to `hops`.
pub fn with_hops(trace: &str, function: &str, hops: u8) -> String {
    let name = Sha256::digest(function);
    let lineage = format!("{PREFIX}1:{}:{hops}", hex::encode(&name[..4]));
    non_lineage_fields(trace).chain([&*lineage]).collect::<Vec<_>>().join(";")
}

/// Removes the `Lineage` field (the loop-detection counter) from a trace header. Used for requests that are not known
/// to come from a function.
pub fn without_hops(trace: &str) -> String {
    non_lineage_fields(trace).collect::<Vec<_>>().join(";")
}

/// Returns the fields of a trace header other than `Lineage`.
fn non_lineage_fields(trace: &str) -> impl Iterator<Item = &str> {
    trace.split(';').filter(|part| !part.is_empty() && !part.trim().starts_with(PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chained_invocation_count_is_read_from_and_written_to_the_trace_header() {
        assert_eq!(hops("Root=1-5759e988-bd862e3fe1be46a994272793;Sampled=1"), 0);
        let aws = "Root=1-5759e988-bd862e3fe1be46a994272793;Parent=3995c3f42cd8ad8;Sampled=1;\
                   Lineage=25:a87bd80c:0|68fd508a:5|c512fbe3:2";
        assert_eq!(hops(aws), 5);
        let called = with_hops(aws, "orders", 6);
        assert_eq!(
            called,
            "Root=1-5759e988-bd862e3fe1be46a994272793;Parent=3995c3f42cd8ad8;Sampled=1;Lineage=1:1c168adb:6"
        );
        assert_eq!(hops(&called), 6);
        assert_eq!(hops(&with_hops("", "orders", 255)), 255);
        assert_eq!(without_hops(&called), "Root=1-5759e988-bd862e3fe1be46a994272793;Parent=3995c3f42cd8ad8;Sampled=1");
        assert_eq!(without_hops("Lineage=1:a:16; Lineage=1:b:16"), "");
    }

    #[test]
    fn reading_the_chained_invocation_count_tolerates_malformed_trace_headers() {
        for (trace, expected) in [
            ("", 0),
            (";;", 0),
            ("Lineage=", 0),
            ("Lineage=x:y:z", 0),
            ("Lineage=7", 7),
            (" Lineage=1:a:999", 255),
            ("Lineage=1:a:-1|1:b:2", 2),
        ] {
            assert_eq!(hops(trace), expected, "{trace}");
        }
    }
}
