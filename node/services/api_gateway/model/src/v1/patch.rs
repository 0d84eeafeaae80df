//! The `patchOperations` of update requests. They resemble JSON Patch, but all values are strings and the paths do not
//! follow the resource's JSON. Each update operation therefore matches the paths that it knows.
//!
//! Source: the API Reference, "Patch Operations".

use crate::{
    state::{ControlError, StringMap},
    v1::{
        error::{Result, not_found, require},
        generated::PatchOperation,
        values::{Names, one_of},
    },
};
use std::collections::BTreeMap;

/// The top-level members that take `add`: the lists, and the few scalars for which AWS is not known to refuse it.
const ADDABLE_MEMBERS: &str = "apiStages authorizationScopes providerARNs stages certificateArn certificateName \
    contentHandling description identitySource ownershipVerificationCertificateArn policy productCode \
    regionalCertificateArn regionalCertificateName selectionPattern";

/// One patch operation. Where `add` is allowed, it has the same effect as `replace`.
pub struct Patch {
    is_add: bool,
    pub is_remove: bool,
    /// The path without its leading slash.
    pub path: String,
    /// Empty if the operation has no value, or is `remove`.
    pub value: String,
    /// The value, also of `remove`. It names the element of a list.
    pub element: String,
}

/// Parses a request's operations. Fails if one lacks a path, is not `add`, `remove` or `replace`, or adds a scalar.
pub fn parse(operations: Option<Vec<PatchOperation>>) -> Result<Vec<Patch>> {
    operations.into_iter().flatten().map(Patch::new).collect()
}

impl Patch {
    fn new(operation: PatchOperation) -> Result<Patch> {
        let op = one_of(&operation.op.unwrap_or_default(), &["add", "remove", "replace"])?;
        let path = operation.path.as_deref().and_then(|path| path.strip_prefix('/')).unwrap_or_default();
        require(!path.is_empty(), "A patch operation needs a path that starts with '/'")?;
        let is_addable = path.contains('/') || ADDABLE_MEMBERS.split(' ').any(|member| member == path);
        require(op != "add" || is_addable, &format!("Invalid patch operation 'add' for '/{path}'. Use 'replace'"))?;
        let (is_remove, element) = (op == "remove", operation.value.unwrap_or_default());
        let value = if is_remove { String::new() } else { element.clone() };
        Ok(Patch { is_add: op == "add", is_remove, path: path.into(), value, element })
    }

    /// Returns the first segment of the path, and the rest, which may be empty.
    pub fn split(&self) -> (&str, &str) {
        self.path.split_once('/').unwrap_or((&self.path, ""))
    }

    pub fn invalid_path(&self) -> ControlError {
        ControlError::BadRequest(format!("Invalid patch path '/{}'", self.path))
    }

    fn invalid_value(&self, expected: &str) -> ControlError {
        ControlError::BadRequest(format!("The value for the patch path '/{}' must be {expected}", self.path))
    }

    /// Returns the new value of an optional member. An empty value clears the member.
    pub fn optional(&self) -> Option<String> {
        (!self.value.is_empty()).then(|| self.value.clone())
    }

    pub fn text(&self) -> Result<String> {
        self.optional().ok_or_else(|| self.invalid_value("a non-empty string"))
    }

    pub fn boolean(&self) -> Result<bool> {
        Names(&[("true", true), ("false", false)]).parse(&self.value).map_err(|_| self.invalid_value("true or false"))
    }

    /// Returns a value that fits the 32-bit integers into which SDKs read it.
    pub fn integer(&self) -> Result<u64> {
        let number = self.value.parse::<i32>().ok().and_then(|number| u64::try_from(number).ok());
        number.ok_or_else(|| self.invalid_value("a non-negative integer"))
    }

    pub fn optional_integer(&self) -> Result<Option<u64>> {
        self.optional().map(|_| self.integer()).transpose()
    }

    pub fn rate(&self) -> Result<f64> {
        let rate = self.value.parse::<f64>().ok().filter(|rate| rate.is_finite() && *rate >= 0.0);
        rate.ok_or_else(|| self.invalid_value("a non-negative number"))
    }

    /// Returns the `KEY` of a path `/MEMBER/KEY`.
    fn key(&self) -> Result<String> {
        match self.split().1 {
            "" => Err(self.invalid_path()),
            key => Ok(unescape(key)),
        }
    }

    /// Fails for the removal of a response parameter that `map` lacks, as AWS does.
    fn check_removal<T>(&self, map: &BTreeMap<String, T>) -> Result<()> {
        let is_absent = self.is_remove && self.split().0 == "responseParameters" && !map.contains_key(&self.key()?);
        if is_absent { Err(not_found("parameter name")) } else { Ok(()) }
    }

    /// Sets or removes the entry that the path names.
    pub fn apply_to_map(&self, map: &mut StringMap) -> Result<()> {
        self.check_removal(map)?;
        crate::v1::values::set_entry(map, &self.key()?, (!self.is_remove).then(|| self.value.clone()));
        Ok(())
    }

    /// Sets or removes the flag that the path names. A flag without a value is false.
    pub fn apply_to_flags(&self, flags: &mut BTreeMap<String, bool>) -> Result<()> {
        self.check_removal(flags)?;
        if self.is_remove {
            flags.remove(&self.key()?);
        } else {
            flags.insert(self.key()?, !self.value.is_empty() && self.boolean()?);
        }
        Ok(())
    }

    /// Adds or removes the element that is the operation's value. `replace` makes it the only one, and `remove` without
    /// a value empties the list.
    pub fn apply_value_to_list(&self, list: &mut Vec<String>) {
        let keeps_others = self.is_add || (self.is_remove && !self.element.is_empty());
        list.retain(|element| keeps_others && *element != self.element);
        list.extend(self.optional());
    }

    /// Adds or removes the element that the path names. If there is a value, it replaces the element.
    pub fn apply_to_list(&self, list: &mut Vec<String>) -> Result<()> {
        let old = self.key()?;
        let new = if self.value.is_empty() { old.clone() } else { unescape(&self.value) };
        list.retain(|element| *element != old && *element != new);
        list.extend((!self.is_remove).then_some(new));
        Ok(())
    }
}

/// Decodes the escapes of a JSON Pointer (RFC 6901).
pub fn unescape(text: &str) -> String {
    text.replace("~1", "/").replace("~0", "~")
}
