//! The gRPC messages and services used by nodes and tools, generated from `stator/*.proto`.
//!
//! Each service has its own file and the package `stator.<service>.v1`. Never renumber a field or reuse a field number.

/// Messages between two nodes of a cluster.
pub mod link {
    tonic::include_proto!("stator.link.v1");
}

/// The protocol by which a new node joins a cluster.
pub mod join {
    tonic::include_proto!("stator.join.v1");
}

/// Messages between linked clusters. Each cluster is one region.
pub mod region {
    tonic::include_proto!("stator.region.v1");
}

/// Administration of a cluster through one of its nodes.
pub mod admin {
    tonic::include_proto!("stator.admin.v1");
}

/// The operator API for backups and restores.
pub mod backups {
    tonic::include_proto!("stator.backups.v1");
}
