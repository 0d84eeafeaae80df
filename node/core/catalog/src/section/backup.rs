//! What a cluster backup stores of each section. See `docs/design/cluster-backup.md`.

use super::REGISTRY;
use crate::{Catalog, Change};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::collections::BTreeMap;

/// How a cluster backup treats a [`Section`](super::Section).
#[derive(Clone, Copy)]
pub enum Backup {
    /// The section is not backed up, for this reason.
    Excluded(&'static str),
    /// The cluster backup service captures and restores the section itself, because its restore involves files in the
    /// archive or the resources of other sections.
    Coordinated,
    /// The section restores itself, after tables, functions and IAM. See [`Backup::of`].
    Independent(&'static ResourceFunctions),
}

impl Backup {
    /// Returns the backup of a section that stores its resources as `R`.
    pub const fn of<R: Resources>() -> Backup {
        Backup::Independent(
            &const {
                ResourceFunctions {
                    key: R::KEY,
                    kinds: R::KINDS,
                    capture: |catalog| {
                        let resources = Some(R::capture(catalog)).filter(|resources| *resources != R::default());
                        resources.map(|all| serde_json::to_value(all).expect("map keys are strings or numbers"))
                    },
                    steps: |stored, catalog| Some(R::deserialize(stored).ok()?.steps(catalog)),
                    summary: |stored, catalog| R::deserialize(stored).ok()?.summary(catalog),
                }
            },
        )
    }
}

/// The resources of one section in a cluster backup. They are stored as JSON, so their field names are an archive
/// format. They must have no secrets, because an archive may be unencrypted.
pub trait Resources: Serialize + DeserializeOwned + Default + PartialEq {
    /// The member of the snapshot that holds the resources.
    const KEY: &'static str;
    /// Names the resources in a sentence, such as "state machines or activities".
    const KINDS: &'static str;

    /// Returns the resources in `catalog`, or the default if it has none.
    fn capture(catalog: &Catalog) -> Self;

    /// Returns a step for each resource that the catalog lacks, so that an interrupted restore can continue.
    fn steps(&self, catalog: &Catalog) -> Vec<Step>;

    /// Returns a line for the operator about the resources that the catalog has after a restore.
    fn summary(&self, catalog: &Catalog) -> Option<String>;
}

/// The restore of one resource.
#[derive(Debug)]
pub struct Step {
    /// The kind and the name of the resource, for the operator.
    pub resource: String,
    /// The change that restores the resource, or `None` if a client's resource has its name.
    pub change: Option<Change>,
}

/// The functions of [`Resources`], wrapped to take JSON.
pub struct ResourceFunctions {
    key: &'static str,
    kinds: &'static str,
    capture: fn(&Catalog) -> Option<Value>,
    steps: fn(&Value, &Catalog) -> Option<Vec<Step>>,
    summary: fn(&Value, &Catalog) -> Option<String>,
}

fn registered() -> impl Iterator<Item = &'static ResourceFunctions> {
    REGISTRY.iter().filter_map(|empty| match empty.get()?.section.backup {
        Backup::Independent(functions) => Some(functions),
        Backup::Excluded(_) | Backup::Coordinated => None,
    })
}

/// The resources of all [independent](Backup::Independent) sections, by [key](Resources::KEY).
#[derive(Clone, PartialEq, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct StoredResources(BTreeMap<String, Value>);

impl StoredResources {
    /// Returns the resources in `catalog`.
    pub fn capture(catalog: &Catalog) -> StoredResources {
        StoredResources(registered().filter_map(|one| Some((one.key.to_owned(), (one.capture)(catalog)?))).collect())
    }

    /// Names some kinds of resources that the catalog has, if it has any.
    pub fn kinds_in(catalog: &Catalog) -> Option<&'static str> {
        registered().find(|one| (one.capture)(catalog).is_some()).map(|one| one.kinds)
    }

    /// Returns the [steps](Resources::steps) of all sections.
    ///
    /// # Errors
    /// The key of resources that this version cannot read.
    pub fn steps(&self, catalog: &Catalog) -> Result<Vec<Step>, &str> {
        let mut steps = Vec::new();
        for (key, stored) in &self.0 {
            let functions = registered().find(|one| one.key == key);
            steps.extend(functions.and_then(|one| (one.steps)(stored, catalog)).ok_or(key.as_str())?);
        }
        Ok(steps)
    }

    /// Returns the [summaries](Resources::summary) of all sections.
    pub fn summary(&self, catalog: &Catalog) -> Vec<String> {
        registered().filter_map(|one| (one.summary)(self.0.get(one.key)?, catalog)).collect()
    }
}
