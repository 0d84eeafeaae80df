//! Tracks whether a Lambda function's `Description` has changed since the last version was published, because
//! PublishVersion then creates a new version. Comparing with the last version's description is not enough, because
//! PublishVersion may have overridden that description.

use crate::{Catalog, Function, FunctionChange, FunctionRefusal, Outcome, Stamp};

/// The first cluster format in which a changed function description causes a new version to be published.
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
