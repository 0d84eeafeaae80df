//! Creates and registers a metric in one step, so that its name appears only once in the code.

use prometheus_client::registry::{Metric, Registry};

/// Defines a struct of metrics with a common name prefix, and its constructor `new(&mut Registry)`.
///
/// A field is `name: Type [as "metric_name"] [= initial value] => "help"`. The metric's name defaults to the field's. A
/// field without help text is not registered.
#[macro_export]
macro_rules! metrics {
    ($(#[$meta:meta])* $vis:vis struct $name:ident in $prefix:literal {
        $($(#[$doc:meta])* $field_vis:vis $field:ident: $kind:ty
            $(as $metric:literal)? $(= $initial:expr)? $(=> $help:literal)?,)+
    }) => {
        $(#[$meta])*
        $vis struct $name {
            $($(#[$doc])* $field_vis $field: $kind,)+
        }

        impl $name {
            /// Creates the metrics and registers them.
            $vis fn new(registry: &mut prometheus_client::registry::Registry) -> $name {
                let registry = registry.sub_registry_with_prefix($prefix);
                $(
                    let $field: $kind = $crate::metrics!(@first $($initial,)? Default::default(),);
                    let _name = $crate::metrics!(@first $($metric,)? stringify!($field),);
                    $(registry.register(_name, $help, $field.clone());)?
                )+
                $name { $($field),+ }
            }
        }
    };
    (@first $first:expr, $($rest:expr,)?) => { $first };
}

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
