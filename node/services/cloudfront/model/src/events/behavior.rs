//! Selects the behavior of a path.

use crate::{
    events::RequestError,
    state::{Behavior, Distribution, ViewerProtocolPolicy},
};
use stator_api_gateway_model::protocol::path::{decode, without_parameters};
use std::collections::BTreeSet;

/// Bounds the search for the text between two `*` in all patterns, because it runs on the database's async workers.
const COMPARISONS_MAX: usize = 4 << 20;

/// Returns the first behavior whose pattern matches the path of a [`Request`](crate::events::Request).
///
/// The origin gets the path as sent, and may normalize it. If that could change the behavior, the request is rejected,
/// because either choice would let some spelling avoid a function.
pub fn select_behavior<'a>(distribution: &'a Distribution, path: &str) -> Result<&'a Behavior, RequestError> {
    let forms = normalized_forms(path);
    let infixes = distribution.behaviors.iter().filter_map(|one| one.path_pattern.split_once('*')?.1.rsplit_once('*'));
    let infix_bytes: usize = infixes.map(|(infix, _)| infix.len()).sum();
    if forms.len() * path.len() * infix_bytes > COMPARISONS_MAX {
        return Err(RequestError::TooLarge);
    }
    let find = |path: &str| {
        let root = distribution.default_root_object.as_deref().filter(|_| path == "/").map(|root| format!("/{root}"));
        let root = root.as_deref();
        distribution.behaviors.iter().find(|one| matches(one, path) || root.is_some_and(|root| matches(one, root)))
    };
    let ambiguous = RequestError::Invalid("The path is ambiguous. Send it in its normalized form");
    let selected = find(path).ok_or(ambiguous)?;
    for form in forms {
        if form != path && find(&form) != Some(selected) {
            return Err(ambiguous);
        }
        // Many servers ignore a final slash. A pattern that requires the slash shows that this origin does not.
        let trimmed = form.strip_suffix('/').filter(|trimmed| !trimmed.is_empty() && matches(selected, trimmed));
        if trimmed.and_then(find).is_some_and(|other| has_additional_checks(other, selected)) {
            return Err(ambiguous);
        }
    }
    Ok(selected)
}

/// Returns whether `other` could reject a request that `selected` accepts.
fn has_additional_checks(other: &Behavior, selected: &Behavior) -> bool {
    let allows_http = |one: &Behavior| one.viewer_protocol_policy == ViewerProtocolPolicy::AllowAll;
    (!other.associations.is_empty() && other.associations != selected.associations)
        || (allows_http(selected) && !allows_http(other))
        || selected.allowed_methods.iter().any(|method| !other.allowed_methods.contains(method))
}

/// Returns `path` after each combination of the steps with which servers normalize paths.
fn normalized_forms(path: &str) -> BTreeSet<String> {
    let steps: [fn(&str) -> String; 5] = [
        without_parameters,
        |path| decode(path).into_owned(),
        |path| path.replace('\\', "/"),
        // A servlet behind an HTTP API or another proxy gets a path that is already decoded.
        without_parameters,
        |path| std::iter::once("/").chain(path.split_inclusive('/').filter(|segment| *segment != "/")).collect(),
    ];
    let mut forms = BTreeSet::from([path.to_owned()]);
    for step in steps {
        let results: Vec<String> = forms.iter().map(|form| step(form)).collect();
        forms.extend(results);
    }
    forms
}

/// Matches the wildcards `*` and `?`. The leading slash is optional in both the pattern and the path.
fn matches(behavior: &Behavior, path: &str) -> bool {
    let pattern = behavior.path_pattern.as_str();
    // A leading `*` can also stand for nothing, so `*/a` matches `/a`.
    let path = if pattern.starts_with('*') { path } else { path.strip_prefix('/').unwrap_or(path) };
    let mut parts = pattern.strip_prefix('/').unwrap_or(pattern).split('*').map(str::as_bytes);
    let fits = |part: &[u8], text: &[u8]| part.iter().zip(text).all(|(a, b)| *a == b'?' || a == b);
    let first = parts.next().unwrap_or_default();
    let Some((_, mut rest)) = path.as_bytes().split_at_checked(first.len()).filter(|(start, _)| fits(first, start))
    else {
        return false;
    };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts.filter(|part| !part.is_empty()) {
        let Some(start) = rest.windows(part.len()).position(|window| fits(part, window)) else { return false };
        rest = &rest[start + part.len()..];
    }
    rest.len().checked_sub(last.len()).is_some_and(|start| fits(last, &rest[start..]))
}
