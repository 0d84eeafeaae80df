//! Answers GetUsage: adds up the stored records and the pending records of all nodes, and applies the prices.

use crate::{
    Usage,
    periods::{cover, range_of, start_of},
    records::{Resource, add_counts},
    store,
};
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use stator_catalog::{Catalog, TableStatus};
use stator_cluster::admin::{RpcResult, text};
use stator_environment::Service;
use stator_item::{NodeId, PartitionId};
use stator_proto::usage::{
    Counts, GetUsageReply, GetUsageRequest, PendingRecords, Period, Prices, Record, ResourceType, Row, usage_server,
};
use std::{collections::BTreeMap, time::Duration};
use tonic::{Request, Response, Status};

/// Shorter than the timeout of the CLI, so that the node's error arrives first.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
const ROWS_MAX: usize = 50_000;
/// Lambda counts 1,024 MB as a GB (AWS Lambda Pricing, the examples).
const MB_MS_PER_GB_SECOND: f64 = 1_024_000.0;

/// The sums of a report, by the start of their period and their resource.
struct Sums<'a> {
    request: &'a GetUsageRequest,
    since_ms: u64,
    counts: BTreeMap<(u64, Resource), Counts>,
}

impl Sums<'_> {
    fn add(&mut self, record: &Record) -> Result<(), Status> {
        let start_ms = match self.request.by() {
            Period::Total => self.since_ms,
            by => start_of(by, record.start_ms),
        };
        for entry in record.entries.iter().filter(|entry| entry.name.contains(&self.request.name)) {
            // Skip the types of a newer release.
            let Ok(resource_type) = ResourceType::try_from(entry.r#type) else { continue };
            let sum = self.counts.entry((start_ms, (resource_type, entry.name.clone()))).or_default();
            add_counts(sum, &entry.counts.unwrap_or_default());
        }
        if self.counts.len() > ROWS_MAX {
            return Err(Status::invalid_argument(format!(
                "the report has more than {} rows: choose a shorter time range or a longer period, or filter by name",
                text::count(ROWS_MAX as u64)
            )));
        }
        Ok(())
    }
}

fn row(start_ms: u64, (resource_type, name): Resource, counts: &Counts, prices: &Prices) -> Row {
    let (read_units, write_units) = (counts.read_halves as f64 / 2.0, counts.write_halves as f64 / 2.0);
    let (x86, arm) = (counts.mb_ms_x86 as f64 / MB_MS_PER_GB_SECOND, counts.mb_ms_arm as f64 / MB_MS_PER_GB_SECOND);
    let cost = match resource_type {
        ResourceType::Table => {
            (read_units * prices.million_read_units + write_units * prices.million_write_units) / 1e6
        }
        ResourceType::Function => {
            let invocations = counts.requests as f64 * prices.million_invocations / 1e6;
            invocations + x86 * prices.gb_second_x86 + arm * prices.gb_second_arm
        }
    };
    let (r#type, requests) = (resource_type.into(), counts.requests);
    Row { start_ms, r#type, name, requests, read_units, write_units, gb_seconds: x86 + arm, cost, bytes: None }
}

impl Usage {
    /// Returns the usage of the whole cluster. `proto/stator/usage.proto` lists the errors.
    pub async fn report(&self, request: &GetUsageRequest) -> Result<GetUsageReply, Status> {
        let (environment, deadline) = (self.node.environment(), self.node.deadline(REPORT_TIMEOUT));
        let range = range_of(request, environment.clock.wall_ms())?;
        let permit = environment.timeout(REPORT_TIMEOUT / 2, self.reports.acquire()).await;
        let _permit = permit.ok_or_else(|| Status::unavailable("the node is busy with other reports: try again"))?;
        // Fetch the pending records first. A record that is not pending then is already in the table.
        let (pending, unresponsive_nodes) = self.pending_records().await;
        let catalog = self.node.newest_catalog(deadline).await;
        let table = catalog.system_table(store::TABLE).filter(|table| table.status == TableStatus::Active);
        let mut sums = Sums { request, since_ms: range.start, counts: BTreeMap::new() };
        for part in cover(&range, request.by()) {
            for record in pending.values().filter(|record| record.period() == part.0) {
                if part.1.contains(&record.start_ms) {
                    sums.add(record)?;
                }
            }
            if let Some(table) = table {
                let mut add =
                    |record: &Record| if pending.contains_key(&record.id) { Ok(()) } else { sums.add(record) };
                store::scan(&self.node, table.id, &part, deadline, &mut add).await?;
            }
        }
        let prices = self.settings.prices;
        let rows =
            sums.counts.into_iter().map(|((start_ms, resource), counts)| row(start_ms, resource, &counts, &prices));
        let mut rows: Vec<Row> = rows.collect();
        if request.by() == Period::Total {
            self.add_sizes(&catalog, &mut rows).await;
        }
        Ok(GetUsageReply {
            since_ms: range.start,
            until_ms: range.end,
            rows,
            prices: Some(prices),
            unresponsive_nodes,
            is_recording: self.settings.interval.is_some(),
        })
    }

    /// Returns the pending records of all nodes by id, and the nodes that did not respond.
    async fn pending_records(&self) -> (BTreeMap<u64, Record>, Vec<u64>) {
        let nodes: Vec<NodeId> = self.node.catalog().joined_nodes().map(|node| node.id).collect();
        let calls = nodes.iter().map(|node| self.network.call(*node, Service::Usage, Bytes::new(), NODE_TIMEOUT));
        let (mut records, mut unresponsive) = (BTreeMap::new(), Vec::new());
        for (reply, node) in join_all(calls).await.into_iter().zip(nodes) {
            match reply.ok().and_then(|reply| PendingRecords::decode(reply).ok()) {
                Some(pending) => records.extend(pending.records.into_iter().map(|record| (record.id, record))),
                None => unresponsive.push(node.0),
            }
        }
        (records, unresponsive)
    }

    /// Sets the current size of each table that still exists, unless no replica of one of its partitions responds.
    async fn add_sizes(&self, catalog: &Catalog, rows: &mut [Row]) {
        let reports = join_all(self.node.alive().into_iter().map(|node| self.node.report_of(node))).await;
        let mut sizes: BTreeMap<PartitionId, (u64, u64)> = BTreeMap::new();
        for replica in reports.into_iter().flatten().flat_map(|report| report.replicas) {
            let newest = sizes.entry(replica.partition).or_default();
            *newest = (*newest).max((replica.applied_index, replica.bytes));
        }
        for row in rows.iter_mut().filter(|row| row.r#type() == ResourceType::Table) {
            row.bytes = catalog.table(&row.name).and_then(|table| {
                let partitions = catalog.routing().partitions(table.id);
                partitions.map(|partition| sizes.get(&partition.id).map(|(_, bytes)| *bytes)).sum()
            });
        }
    }
}

#[tonic::async_trait]
impl usage_server::Usage for Usage {
    async fn get_usage(&self, request: Request<GetUsageRequest>) -> RpcResult<GetUsageReply> {
        self.report(request.get_ref()).await.map(Response::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_proto::usage::Entry;

    const PRICES: Prices = Prices {
        million_read_units: 1.0,
        million_write_units: 10.0,
        million_invocations: 100.0,
        gb_second_x86: 1_000.0,
        gb_second_arm: 10_000.0,
    };

    #[test]
    fn row_prices_the_units_of_a_table_and_the_invocations_and_duration_of_a_function() {
        let counts =
            Counts { requests: 1_000_000, read_halves: 4_000_000, write_halves: 6_000_000, ..Counts::default() };
        let table = row(0, (ResourceType::Table, String::new()), &counts, &PRICES);
        assert_eq!((table.read_units, table.write_units, table.cost), (2e6, 3e6, 32.0));
        let counts =
            Counts { requests: 1_000_000, mb_ms_x86: 512 * 4_000, mb_ms_arm: 1_024 * 3_000, ..Counts::default() };
        let function = row(0, (ResourceType::Function, String::new()), &counts, &PRICES);
        assert_eq!((function.gb_seconds, function.cost), (5.0, 32_100.0));
    }

    #[test]
    fn report_with_too_many_rows_is_refused_unless_a_name_selects_fewer() {
        let entries = (0..=ROWS_MAX).map(|number| Entry { name: number.to_string(), ..Entry::default() }).collect();
        let record = Record { entries, ..Record::default() };
        for (name, is_ok) in [("", false), ("7", true)] {
            let request = GetUsageRequest { name: name.to_owned(), ..GetUsageRequest::default() };
            assert_eq!(Sums { request: &request, since_ms: 0, counts: BTreeMap::new() }.add(&record).is_ok(), is_ok);
        }
    }
}
