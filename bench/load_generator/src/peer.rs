//! The benchmarked databases (peers): Stator, and the databases that it is compared with.

use super::{
    args::BenchArgs,
    connection::{Connection, Protocol},
    etcd::EtcdRequests,
    replica::Replica,
    request::{DynamoRequests, Identity, Payloads, Requests, TableNames},
    signed::SignedRequests,
    workload::{Table, Workload},
};
use crate::Error;
use rand::{SeedableRng, rngs::SmallRng};
use stator_client::{Address, Endpoints, REFRESH_INTERVAL, Router};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::AtomicU64},
};

/// Name of the database that all others are compared with.
pub const SUBJECT: &str = "stator";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Api {
    Dynamo,
    Etcd,
}

/// A database to compare with, as specified on the command line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerSpec {
    /// The name shown in the report. Defaults to `etcd` or `dynamodb`.
    pub name: String,
    pub api: Api,
    pub addresses: Vec<Address>,
}

impl PeerSpec {
    /// Parses `etcd=URL[,URL...]` or `dynamodb=URL[,URL...]`, with an optional custom name, as in
    /// `dynoxide:dynamodb=URL`.
    pub fn parse(text: &str) -> Result<PeerSpec, Error> {
        let unknown = || Error::Arguments(format!("invalid peer {text:?}: expected etcd=URL or [NAME:]dynamodb=URL"));
        let (left, urls) = text.split_once('=').ok_or_else(unknown)?;
        let (name, api) = left.split_once(':').unwrap_or((left, left));
        let api = match api {
            "etcd" => Api::Etcd,
            "dynamodb" => Api::Dynamo,
            _ => return Err(unknown()),
        };
        if name.is_empty() || name == SUBJECT {
            return Err(unknown());
        }
        let addresses = urls.split(',').map(Address::parse).collect::<Result<_, _>>()?;
        Ok(PeerSpec { name: name.to_owned(), api, addresses })
    }
}

/// Everything that a worker needs to send requests to one benchmarked database. Cheap to clone.
#[derive(Clone)]
pub struct Peer {
    pub name: Arc<str>,
    pub api: Api,
    pub endpoints: Endpoints,
    /// Chooses the node for each request. Only set for Stator, with `--route-by-partition`.
    pub router: Option<Router>,
    pub identity: Arc<Identity>,
    pub tables: TableNames,
    pub item_bytes: usize,
    /// Whether transactions carry a `ClientRequestToken`.
    pub request_tokens: bool,
    /// The region in which the tables have a replica, if any.
    pub replica: Option<Arc<Replica>>,
    /// Server processes whose CPU time is measured.
    pub pids: Arc<[u32]>,
    /// The next key (or sort key) that has not been written yet.
    pub next_insert: Arc<AtomicU64>,
    payloads: Payloads,
}

impl Peer {
    /// Returns Stator first, then the databases that it is compared with. Must run on a runtime that outlives the
    /// returned peers.
    pub async fn all(args: &BenchArgs) -> Result<Vec<Peer>, Error> {
        let seeds = args.endpoints.iter().map(|url| Address::parse(url)).collect::<Result<Vec<_>, _>>()?;
        let endpoints = match args.no_discovery {
            true => Endpoints::fixed(seeds)?,
            false => Endpoints::discover(seeds, REFRESH_INTERVAL).await?,
        };
        let replica = args.replica.as_deref().map(|text| Replica::parse(text, args)).transpose()?.map(Arc::new);
        let router = args.route_by_partition.then(|| Router::new(endpoints.clone()));
        let mut peers = vec![Peer { router, replica, ..Peer::new(SUBJECT, Api::Dynamo, endpoints, args) }];
        for text in &args.compare {
            let peer = PeerSpec::parse(text)?;
            if peers.iter().any(|other| *other.name == *peer.name) {
                let name = peer.name;
                return Err(Error::Arguments(format!("duplicate peer name {name:?}; use NAME:dynamodb=URL")));
            }
            let endpoints = Endpoints::fixed(peer.addresses)?;
            peers.push(Peer::new(&peer.name, peer.api, endpoints, args));
        }
        for text in &args.pids {
            let (name, pids) = parse_pids(text)?;
            let peer = peers.iter_mut().find(|peer| *peer.name == *name).ok_or_else(|| {
                Error::Arguments(format!(
                    "--pids names {name:?}, which is neither {SUBJECT:?} nor given with --compare"
                ))
            })?;
            peer.pids = pids.into();
        }
        Ok(peers)
    }

    pub fn new(name: &str, api: Api, endpoints: Endpoints, args: &BenchArgs) -> Peer {
        Peer {
            name: name.into(),
            api,
            endpoints,
            router: None,
            identity: Arc::new(args.identity()),
            tables: TableNames::with_prefix(&args.table_prefix),
            item_bytes: args.item_bytes,
            request_tokens: args.request_tokens,
            replica: None,
            pids: Arc::new([]),
            next_insert: Arc::new(AtomicU64::new(args.items)),
            payloads: Payloads::new(args.item_bytes),
        }
    }

    /// Returns whether this database can run the workload.
    pub fn supports(&self, workload: Workload) -> bool {
        let has_needed_replica = workload != Workload::ReplicationLatency || self.replica.is_some();
        has_needed_replica && (self.api == Api::Dynamo || workload.needs_only_keys_and_values())
    }

    /// Returns the tables that this database needs for the given workloads. etcd has a single key space.
    pub fn tables_for(&self, workloads: &[Workload]) -> BTreeSet<Table> {
        let workloads = workloads.iter().filter(|workload| self.supports(**workload));
        match self.api {
            Api::Dynamo => workloads.flat_map(|workload| workload.tables()).copied().collect(),
            Api::Etcd => workloads.map(|_| Table::Items).collect(),
        }
    }

    pub async fn connect(&self) -> Result<Connection, Error> {
        let protocol = match self.api {
            Api::Dynamo => Protocol::Http1,
            Api::Etcd => Protocol::Grpc,
        };
        let address = self.endpoints.next();
        let result = Connection::open(address.clone(), protocol).await;
        if result.is_err() {
            self.endpoints.report_failure(&address);
        }
        result
    }

    pub fn requests(&self, seed: u64) -> Requests {
        let (payloads, item_bytes, random) = (self.payloads.clone(), self.item_bytes, SmallRng::seed_from_u64(seed));
        match self.api {
            Api::Dynamo => Requests::Dynamo(Box::new(DynamoRequests {
                signed: SignedRequests::new(&self.identity),
                tables: self.tables.clone(),
                payloads,
                item_bytes,
                request_tokens: self.request_tokens,
                random,
            })),
            Api::Etcd => Requests::Etcd(EtcdRequests { payloads, item_bytes, random }),
        }
    }
}

/// Parses `PID[,PID...]` (processes of Stator) or `PEER=PID[,PID...]`.
fn parse_pids(text: &str) -> Result<(String, Vec<u32>), Error> {
    let (name, pids) = text.split_once('=').unwrap_or((SUBJECT, text));
    let pids = pids.split(',').map(|pid| pid.trim().parse()).collect::<Result<Vec<u32>, _>>();
    match pids {
        Ok(pids) => Ok((name.to_owned(), pids)),
        Err(_) => Err(Error::Arguments(format!("invalid --pids {text:?}: expected PID,PID or PEER=PID,PID"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_the_compare_and_pids_options_are_parsed() {
        for (text, name, api, count) in [
            ("etcd=http://127.0.0.1:2379,http://127.0.0.1:2479", "etcd", Api::Etcd, 2),
            ("dynamodb=127.0.0.1:4567", "dynamodb", Api::Dynamo, 1),
            ("dynalite:dynamodb=127.0.0.1:4567/", "dynalite", Api::Dynamo, 1),
        ] {
            let peer = PeerSpec::parse(text).expect(text);
            assert_eq!((peer.name.as_str(), peer.api, peer.addresses.len()), (name, api, count));
        }
        for text in ["etcd", "redis=127.0.0.1:1", "etcd=127.0.0.1", "stator:dynamodb=127.0.0.1:1", ":etcd=127.0.0.1:1"]
        {
            assert!(PeerSpec::parse(text).is_err(), "{text}");
        }
        assert_eq!(parse_pids("1,2").expect("pids"), ("stator".into(), vec![1, 2]));
        assert_eq!(parse_pids("etcd=3").expect("pids"), ("etcd".into(), vec![3]));
        assert!(parse_pids("etcd=x").is_err());
    }
}
