//! Stores the output of functions whose execution role may write to their log group.

use super::RoleSession;
use parking_lot::Mutex;
use stator_cluster::Tables;
use stator_environment::Environment;
use stator_functions::{Deployment, LogSink};
use stator_logs_service::Logs;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Interval at which the warning about a function's discarded output is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of functions that get a warning in one interval.
const WARNINGS_MAX: usize = 1_000;

/// Passes the output of functions to the log service.
pub struct FunctionOutput {
    logs: Arc<Logs>,
    tables: Arc<dyn Tables>,
    environment: Environment,
    policies_are_enforced: bool,
    /// The end of the current warning interval on the monotonic clock, and the ids of the functions with a warning.
    warned: Mutex<(Duration, BTreeSet<u64>)>,
}

impl FunctionOutput {
    /// Creates the sink. Unless `policies_are_enforced` is set, it stores all output.
    pub fn new(
        logs: Arc<Logs>,
        tables: Arc<dyn Tables>,
        environment: Environment,
        policies_are_enforced: bool,
    ) -> FunctionOutput {
        FunctionOutput { logs, tables, environment, policies_are_enforced, warned: Mutex::default() }
    }

    fn is_warning_due(&self, function_id: u64) -> bool {
        let (now, mut warned) = (self.environment.clock.elapsed(), self.warned.lock());
        if now >= warned.0 {
            *warned = (now + WARNING_INTERVAL, BTreeSet::new());
        }
        warned.1.len() < WARNINGS_MAX && warned.1.insert(function_id)
    }
}

impl LogSink for FunctionOutput {
    fn write(&self, deployment: &Deployment, stream: &str, at_ms: u64, lines: Vec<String>) {
        let Deployment { name, role, log_group, .. } = deployment;
        if self.policies_are_enforced
            && let Err(reason) =
                RoleSession::new(&self.tables.catalog(), name, role, at_ms).authorize_log(log_group, stream)
        {
            if self.is_warning_due(deployment.function_id) {
                tracing::warn!(function = %name, %role, %reason,
                    "discarding a function's output; attach the policy AWSLambdaBasicExecutionRole to its role");
            }
            return;
        }
        self.logs.write(log_group, stream, at_ms, lines);
    }
}
