//! Tracks whether the nodes audited item operations during the selected time range.

use serde_json::Value;
use std::collections::BTreeSet;

/// Maximum number of distinct warnings about audit settings.
const WARNINGS_MAX: usize = 10;

#[derive(Default)]
pub(super) struct Coverage {
    /// The parameters of the latest `StartLogging` event in the current log.
    settings: Option<Value>,
    warnings: BTreeSet<String>,
    /// Whether a part of the range has no `StartLogging` event before it.
    has_unknown_settings: bool,
}

impl Coverage {
    /// Records that the node started with these settings. If it did so within the range, its previous settings applied
    /// to a part of the range.
    pub fn restart(&mut self, settings: &Value, is_in_range: bool) {
        if let Some(previous) = self.settings.replace(settings.clone()).filter(|_| is_in_range) {
            self.check(&previous);
        }
    }

    /// Records that the log has an event within the range.
    pub fn add_event(&mut self) {
        self.has_unknown_settings |= self.settings.is_none();
    }

    pub fn end_log(&mut self) {
        match self.settings.take() {
            Some(settings) => self.check(&settings),
            None => self.has_unknown_settings = true,
        }
    }

    fn check(&mut self, settings: &Value) {
        for kind in ["reads", "writes"] {
            let tables: Vec<&str> = settings[kind].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            if tables.contains(&"*") || self.warnings.len() >= WARNINGS_MAX {
                continue;
            }
            let except = if tables.is_empty() { String::new() } else { format!(" except on {}", tables.join(", ")) };
            self.warnings.insert(format!(
                "a node did not audit item {kind}{except}, so the policy may lack them: start every node with \
                 --audit-{kind} '*'"
            ));
        }
    }

    pub fn warnings(&self) -> Vec<String> {
        let unknown = "a log does not reach back to its node's start, so it may lack older requests, and does not show \
                       whether item reads and writes were audited";
        self.warnings.iter().cloned().chain(self.has_unknown_settings.then(|| unknown.to_owned())).collect()
    }
}
