//! Metrics of certificates. Every node reads them from its catalog on each scrape.

use crate::state::{Certificate, Certificates};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
    registry::Registry,
};
use stator_cluster::Node;
use std::{
    fmt,
    sync::{Arc, Weak},
};

type Measure = fn(&Certificate) -> Option<i64>;

const GAUGES: [(&str, &str, Measure); 2] = [
    ("expiry_timestamp_seconds", "The Unix time at which a certificate expires", |certificate| {
        Some((certificate.issued.as_ref()?.not_after_ms / 1_000) as i64)
    }),
    ("failed_attempts", "Consecutive failed attempts to order or renew a certificate", |certificate| {
        Some(i64::from(certificate.acme.as_ref()?.failures))
    }),
];

pub(crate) fn register(node: &Arc<Node>, registry: &mut Registry) {
    registry.sub_registry_with_prefix("stator_acm").register_collector(Box::new(Metrics(Arc::downgrade(node))));
}

#[derive(Debug)]
struct Metrics(Weak<Node>);

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(catalog) = self.0.upgrade().map(|node| node.catalog()) else { return Ok(()) };
        for (name, help, measure) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for certificate in catalog.section::<Certificates>().iter() {
                let Some(value) = measure(certificate) else { continue };
                let labels = [("arn", certificate.arn.as_str()), ("domain", certificate.domain_name())];
                ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
