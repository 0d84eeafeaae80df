//! Errors of the DAX management API, and their wire format.

use crate::error_table::{ApiError, ErrorResponse};
use stator_catalog::{CatalogRefusal, DaxKind, DaxRefusal};

/// An error of the DAX management API.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum DaxFault {
    /// An error common to all services, such as a wrong type, a violated constraint or a bad signature.
    #[error(transparent)]
    Shared(#[from] ApiError),
    /// The catalog rejected the change, or the resource does not exist.
    #[error(transparent)]
    Refused(DaxRefusal),
    /// `InvalidParameterCombinationException`, with its message.
    #[error("{0}")]
    InvalidCombination(String),
    /// `InvalidARNFault`, with its message.
    #[error("{0}")]
    InvalidArn(String),
    /// The cluster has no node with this id.
    #[error("node {0} does not exist")]
    NodeNotFound(String),
    #[error("No node serves DAX clients yet. Start nodes with --accelerator HOST:PORT, then create the cluster again")]
    /// A cluster cannot be created because no node serves DAX clients.
    NoNodes,
}

impl DaxFault {
    pub(super) fn not_found(kind: DaxKind, name: &str) -> DaxFault {
        DaxFault::Refused(DaxRefusal::NotFound { kind, name: name.to_owned() })
    }
}

impl From<CatalogRefusal> for DaxFault {
    fn from(refusal: CatalogRefusal) -> DaxFault {
        match refusal {
            CatalogRefusal::Dax(refusal) => DaxFault::Refused(refusal),
            other => DaxFault::Shared(other.into()),
        }
    }
}

impl From<DaxFault> for ErrorResponse {
    fn from(fault: DaxFault) -> ErrorResponse {
        let type_name = match &fault {
            // DAX uses this type for violated model constraints, where other services use `ValidationException`.
            DaxFault::Shared(ApiError::Validation(_)) => "InvalidParameterValueException",
            DaxFault::Shared(error) => return error.clone().into(),
            DaxFault::Refused(refusal) => name_of(refusal),
            DaxFault::InvalidCombination(_) => "InvalidParameterCombinationException",
            DaxFault::InvalidArn(_) => "InvalidARNFault",
            DaxFault::NodeNotFound(_) => "NodeNotFoundFault",
            DaxFault::NoNodes => "InsufficientClusterCapacityFault",
        };
        ErrorResponse::new(400, type_name, fault.to_string())
    }
}

fn name_of(refusal: &DaxRefusal) -> &'static str {
    use DaxKind::{Cluster, ParameterGroup, SubnetGroup};
    match refusal {
        DaxRefusal::Exists { kind: Cluster, .. } => "ClusterAlreadyExistsFault",
        DaxRefusal::Exists { kind: ParameterGroup, .. } => "ParameterGroupAlreadyExistsFault",
        DaxRefusal::Exists { kind: SubnetGroup, .. } => "SubnetGroupAlreadyExistsFault",
        DaxRefusal::NotFound { kind: Cluster, .. } => "ClusterNotFoundFault",
        DaxRefusal::NotFound { kind: ParameterGroup, .. } => "ParameterGroupNotFoundFault",
        DaxRefusal::NotFound { kind: SubnetGroup, .. } => "SubnetGroupNotFoundFault",
        DaxRefusal::TooMany { kind: Cluster, .. } => "ClusterQuotaForCustomerExceededFault",
        DaxRefusal::TooMany { kind: ParameterGroup, .. } => "ParameterGroupQuotaExceededFault",
        DaxRefusal::TooMany { kind: SubnetGroup, .. } => "SubnetGroupQuotaExceededFault",
        DaxRefusal::BuiltIn { kind: Cluster, .. } | DaxRefusal::InUse { kind: Cluster, .. } => {
            "InvalidClusterStateFault"
        }
        DaxRefusal::BuiltIn { kind: ParameterGroup, .. } | DaxRefusal::InUse { kind: ParameterGroup, .. } => {
            "InvalidParameterGroupStateFault"
        }
        DaxRefusal::BuiltIn { kind: SubnetGroup, .. } | DaxRefusal::InUse { kind: SubnetGroup, .. } => {
            "SubnetGroupInUseFault"
        }
        DaxRefusal::TooManyTags { .. } => "TagQuotaPerResourceExceeded",
        DaxRefusal::NoSuchTag(_) => "TagNotFoundFault",
    }
}
