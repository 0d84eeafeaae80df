//! The gRPC messages and services used by nodes and tools, generated from `stator/*.proto`.
//!
//! Each service has its own file and the package `stator.<service>.v1`. Never renumber a field or reuse a field number.
//! The services between nodes have other versions than in pre-release builds, so that neither can call the other.

mod wire_names;

/// Messages between two nodes of a cluster.
pub mod link {
    tonic::include_proto!("stator.link.v11");
}

/// The protocol by which a new node joins a cluster.
pub mod join {
    tonic::include_proto!("stator.join.v11");
}

/// Messages between linked clusters. Each cluster is one region.
pub mod region {
    tonic::include_proto!("stator.region.v3");
}

/// Administration of a cluster through one of its nodes.
pub mod admin {
    tonic::include_proto!("stator.admin.v1");
}

/// The operator API for backups and restores.
pub mod backups {
    tonic::include_proto!("stator.backups.v1");
}

pub use packages::console::v1 as console;

/// Mirrors the hierarchy of the packages, because generated code finds another package's messages by relative paths.
mod packages {
    mod admin {
        pub(super) use crate::admin as v1;
    }

    mod backups {
        pub(super) use crate::backups as v1;
    }

    pub mod console {
        /// The admin calls that the web console adds.
        pub mod v1 {
            tonic::include_proto!("stator.console.v1");
        }
    }
}

/// The samples that nodes fetch from each other for the web console.
pub mod history {
    tonic::include_proto!("stator.history.v1");
}

/// The usage of tables and functions.
pub mod usage {
    tonic::include_proto!("stator.usage.v1");
}

/// Faults for the requests of applications.
pub mod faults {
    tonic::include_proto!("stator.faults.v1");
}

/// Returns the name that the `.proto` files give to the method at a gRPC path.
pub fn method_name(path: &str) -> &str {
    let wire_name = path.rsplit('/').next().unwrap_or_default();
    wire_names::WIRE_NAMES.iter().find(|(_, known)| *known == wire_name).map_or(wire_name, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The services and methods that earlier releases call and serve.
    const RELEASED: &[(&str, &str)] = &[
        ("stator.link.v11.Link", "Open"),
        ("stator.join.v11.Join", "Join"),
        ("stator.region.v3.Region", "Meet Call Identify"),
        (
            "stator.admin.v1.Admin",
            "Status Insights FindLogs Tail ListKeys CreateKey DisableKey DeleteKey ListNodes RemoveNode \
             JoinSecret ListJoinSecrets RevokeJoinSecret Authority RenewAuthority RegionSecret AddRegion \
             ListRegions RemoveRegion ListConflicts ListTables AccelerateTable ClearAttributeLists Digests \
             BeginExport ReadExport Discover",
        ),
        ("stator.admin.v1.Rescue", "Recover"), // vocabulary: allow
        (
            "stator.backups.v1.Backups",
            concat!(
                "CreateBackup DescribeBackup DeleteBackup ListBackups ScheduleBackups RestoreTable DescribeRestore ",
                "CancelRestore BeginDrill CompareDrill EndDrill", // vocabulary: allow
            ),
        ),
        ("stator.admin.v1.AntiEntropy", "StartVerification DescribeVerification ListDifferences ResolveDifferences"),
    ];

    #[test]
    fn generated_clients_and_servers_use_the_paths_of_earlier_releases() {
        for (service, methods) in RELEASED {
            let (package, _) = service.rsplit_once('.').expect("the service name includes its package");
            let code = std::fs::read_to_string(format!("{}/{package}.rs", env!("OUT_DIR"))).expect("read the code");
            assert!(code.contains(&format!("SERVICE_NAME: &str = \"{service}\"")), "{service}");
            for method in methods.split(' ') {
                let uses = code.matches(&format!("\"/{service}/{method}\"")).count();
                assert_eq!(uses, 2, "the client and the server must both use {service}/{method}");
            }
        }
    }

    #[test]
    fn method_name_maps_the_old_name_in_a_grpc_path_to_the_current_name() {
        assert_eq!(method_name("/stator.admin.v1.Admin/RenewAuthority"), "RotateCa");
        assert_eq!(method_name("/stator.admin.v1.Admin/Status"), "Status");
    }
}
