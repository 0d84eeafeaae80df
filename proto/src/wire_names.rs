//! The names under which renamed services and methods appear in gRPC paths. `build.rs` applies them to the generated
//! clients and servers, so that nodes, regions and CLIs of different releases can call each other.

/// Pairs of the name in the `.proto` file and the name on the wire. Never change or remove an entry.
pub const WIRE_NAMES: [(&str, &str); 8] = [
    ("DescribeCa", "Authority"),
    ("RotateCa", "RenewAuthority"),
    ("StartExport", "BeginExport"),
    ("StartTestRestore", "BeginDrill"),     // vocabulary: allow
    ("CompareTestRestore", "CompareDrill"), // vocabulary: allow
    ("EndTestRestore", "EndDrill"),         // vocabulary: allow
    ("LinkRegion", "Meet"),
    ("DisasterRecovery", "Rescue"), // vocabulary: allow
];
