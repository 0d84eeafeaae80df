//! Starts the auto scaling controller.

use crate::controller::AutoScaling;
use stator_jobs::Jobs;
use std::time::Duration;

/// The settings of the auto scaling controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobSettings {
    /// How often auto scaling samples the consumed capacity of scalable targets.
    pub scaling_interval: Duration,
}

impl Default for JobSettings {
    fn default() -> JobSettings {
        JobSettings { scaling_interval: Duration::from_secs(60) }
    }
}

/// Starts the job that adjusts the provisioned capacity of scalable targets.
pub fn start_jobs(jobs: &Jobs, settings: &JobSettings) {
    jobs.node.run("scaling", AutoScaling::new(&jobs.node, settings).run());
}
