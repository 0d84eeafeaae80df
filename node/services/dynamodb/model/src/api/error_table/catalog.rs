//! Converts the catalog's rejection of a change into an API error.

use super::ApiError;
use stator_catalog::{CatalogRefusal, TableStatus};

impl From<CatalogRefusal> for ApiError {
    fn from(refusal: CatalogRefusal) -> ApiError {
        match refusal {
            CatalogRefusal::TableExists(name) => ApiError::ResourceInUse(format!("Table already exists: {name}")),
            CatalogRefusal::NoSuchTable(name) => ApiError::table_not_found(&name),
            CatalogRefusal::TableBusy { name, status } => table_in_use(&name, status),
            CatalogRefusal::NoSuchIndex(_) | CatalogRefusal::NoSuchStream => ApiError::no_such_table(),
            CatalogRefusal::DeletionProtected(_) => ApiError::validation(
                "Resource cannot be deleted as it is currently protected against deletion. Disable deletion protection \
                 first.",
            ),
            CatalogRefusal::NoSuchResourcePolicy => ApiError::PolicyNotFound("The revision id does not match.".into()),
            CatalogRefusal::ReplicasBusy => {
                ApiError::ResourceInUse("The resource which you are attempting to change is in use.".to_owned())
            }
            CatalogRefusal::LimitExceeded(text) => ApiError::LimitExceeded(text),
            CatalogRefusal::Invalid(text) => ApiError::Validation(text),
            // No DynamoDB API request can cause the following catalog errors.
            CatalogRefusal::AlreadyInitialised
            | CatalogRefusal::NotInitialised
            | CatalogRefusal::BadJoinToken
            | CatalogRefusal::JoinTokensMax { .. }
            | CatalogRefusal::NoSuchNode(_)
            | CatalogRefusal::DirectoryRolledBack { .. }
            | CatalogRefusal::ReleaseTooOld { .. }
            | CatalogRefusal::DirectoryMismatch(_)
            | CatalogRefusal::MasterKeyNeeded
            | CatalogRefusal::LastNode(_)
            | CatalogRefusal::OnlyVoter { .. }
            | CatalogRefusal::NoMajorityLeft { .. }
            | CatalogRefusal::ZoneMajority { .. }
            | CatalogRefusal::LastNodeOfZone(_)
            | CatalogRefusal::NodesMax { .. }
            | CatalogRefusal::NoSuchPartition(_)
            | CatalogRefusal::StaleEpoch { .. }
            | CatalogRefusal::PlanExists(_)
            | CatalogRefusal::CannotResize { .. }
            | CatalogRefusal::BadPlan(_)
            | CatalogRefusal::AccessKeyExists(_)
            | CatalogRefusal::NoSuchAccessKey(_)
            | CatalogRefusal::AccessKeysMax { .. }
            // The following catalog errors belong to other services, whose API crates convert them before they reach a
            // client.
            | CatalogRefusal::Archive(_)
            | CatalogRefusal::NothingToScale(_)
            | CatalogRefusal::NoSuchTarget(_)
            | CatalogRefusal::NoSuchTargetNumber(_)
            | CatalogRefusal::NoSuchPolicy { .. }
            | CatalogRefusal::TooManyTags { .. }
            | CatalogRefusal::Section(_)
            | CatalogRefusal::NoSuchMapping(_)
            | CatalogRefusal::MappingExists(_)
            | CatalogRefusal::Region(_)
            | CatalogRefusal::Authority(_)
            | CatalogRefusal::MappingBusy(_) => ApiError::internal(),
        }
    }
}

fn table_in_use(name: &str, status: TableStatus) -> ApiError {
    let doing = match status {
        TableStatus::Creating => "created",
        TableStatus::Active | TableStatus::Updating => "updated",
        TableStatus::Deleting => "deleted",
    };
    ApiError::ResourceInUse(format!(
        "Attempt to change a resource which is still in use: Table is being {doing}: {name}"
    ))
}
