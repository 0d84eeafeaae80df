//! Tracks whether a function's description has changed since its last version was published, because Lambda then
//! publishes a new version. The last version alone cannot tell: PublishVersion may give it a description of its own.

use crate::{Catalog, Function, FunctionChange, FunctionRefusal, Outcome, Stamp};

/// The first cluster format in which a changed description makes a new version.
const DESCRIPTION_FORMAT: u32 = 5;

pub(super) fn change_function(
    catalog: &mut Catalog,
    change: FunctionChange,
    at: &Stamp,
) -> Result<Outcome, FunctionRefusal> {
    let before = catalog.functions.get(&change.function).filter(|_| catalog.format >= DESCRIPTION_FORMAT).cloned();
    let has_new_description = before.as_ref().is_some_and(|function| {
        let published = catalog.latest_descriptions.get(&function.id).or(last_version_description(function));
        published != Some(&function.latest.configuration.description)
    });
    let outcome = catalog.functions.change(change, has_new_description, &mut catalog.last_ids.function, at)?;
    let Some(before) = before else { return Ok(outcome) };
    match catalog.functions.get(&before.name) {
        Some(after) if after.last_version == before.last_version => {}
        Some(after) if last_version_description(after) != Some(&after.latest.configuration.description) => {
            catalog.latest_descriptions.insert(after.id, after.latest.configuration.description.clone());
        }
        _ => drop(catalog.latest_descriptions.remove(&before.id)),
    }
    Ok(outcome)
}

fn last_version_description(function: &Function) -> Option<&String> {
    function.versions.get(&function.last_version).map(|version| &version.configuration.description)
}
