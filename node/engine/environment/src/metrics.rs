//! Creates and registers a metric in one step, so that its name appears only once in the code.

use prometheus_client::registry::{Metric, Registry};

pub trait Register {
    /// Creates a metric with its default value, registers it and returns it. The registry appends `_total` to counter
    /// names.
    fn metric<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        self.metric_of(name, help, M::default())
    }

    /// Registers and returns a metric that needs constructor arguments, such as a histogram with its buckets.
    fn metric_of<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M;
}

impl Register for Registry {
    fn metric_of<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M {
        self.register(name, help, metric.clone());
        metric
    }
}
