//! The power cut fault: unsynced data is lost or torn.

use super::{Fault, Target, format_nodes};
use crate::{
    cluster::Cluster,
    error::Error,
    power::{LostData, PowerControl},
    rng::SharedRng,
};
use stator_workloads::client::BoxFuture;
use std::time::Duration;

pub(super) struct PowerCut {
    target: Target,
    indexes: Vec<usize>,
    lost: LostData,
}

impl PowerCut {
    pub fn of(target: Target) -> PowerCut {
        PowerCut { target, indexes: Vec::new(), lost: LostData::default() }
    }
}

impl Fault for PowerCut {
    fn describe(&self) -> String {
        format!("power cut on {}", format_nodes(&self.indexes))
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.indexes = self.target.choose(cluster, rng);
            self.indexes.iter().for_each(|index| cluster.kill(*index));
            for index in &self.indexes {
                let lost = PowerControl::of(cluster.directory.path(), *index).cut(rng)?;
                self.lost.names += lost.names;
                self.lost.pages += lost.pages;
            }
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { cluster.start_all(&self.indexes).await })
    }

    fn evidence(&self) -> Option<String> {
        let LostData { names, pages } = self.lost;
        (names + pages > 0).then(|| format!("{pages} pages and {names} directory entries were lost"))
    }

    fn active_duration(&self, rng: &SharedRng) -> Duration {
        rng.between(Duration::from_millis(200), Duration::from_secs(3))
    }
}
