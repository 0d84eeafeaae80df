//! How a node comes to its cluster: it makes one, joins one, or is in one already. And how it keeps what it knows of it.

use crate::{
    assembly::{Joining, NodeSettings},
    credentials::CredentialFiles,
    error::ServerError,
    identity::{Identity, IdentityFile, Membership, State, cluster_name},
    incarnations::{Incarnations, RollbackGuard},
    neighbours,
    settings::Place,
};
use prometheus_client::registry::Registry;
use stator_catalog::{ClusterIdentity, FIRST_NODE, NodeInfo, NodeState};
use stator_cluster::{Deadline, Node};
use stator_environment::{Environment, Network};
use stator_storage::DataDirectory;
use stator_transport::{Credentials, JoinReply, JoinRequest, JoinSecret, NodeKey, TonicNetwork, TransportError, join};
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

const REGION_DEFAULT: &str = "us-east-1";
const ACCOUNT_DEFAULT: &str = "000000000000";
/// For so long a node tries to join through one that does not answer: it may be starting, too.
const JOIN_MAX: Duration = Duration::from_secs(60);
const JOIN_ATTEMPT_MAX: Duration = Duration::from_secs(10);
const JOIN_PAUSE: Duration = Duration::from_millis(500);

/// `host:port` of this node, for others.
pub struct Addresses {
    pub peer: String,
    pub client: String,
}

/// A node that knows its cluster, and whose start is counted on disk.
pub struct Standing {
    file: IdentityFile,
    pub credentials: CredentialFiles,
    identity: Identity,
    pub member: Membership,
    incarnations: Arc<Incarnations>,
    transport_identity: stator_transport::Identity,
}

impl Standing {
    /// Finds out, or makes, what this node is.
    pub async fn reach(
        node_settings: &NodeSettings,
        directory: &DataDirectory,
        addresses: &Addresses,
        environment: &Environment,
    ) -> Result<Standing, ServerError> {
        let file = IdentityFile::of(directory.path());
        let credentials = CredentialFiles::of(directory.path());
        let mut identity = match file.load()? {
            Some(identity) => identity,
            None if directory.rows_path().join("CURRENT").exists() => return Err(file.missing().into()),
            None => {
                let identity = Identity { directory: environment.random.next_u128(), starts: 0, member: None };
                file.save(&identity)?;
                identity
            }
        };
        let joining = node_settings.peers.as_ref().and_then(|peers| peers.join.as_ref());
        let member = match (identity.member.take(), joining) {
            (Some(member), _) => member,
            (None, None) if node_settings.stores_nothing => {
                return Err(ServerError::Usage(
                    "a node that stores nothing needs a cluster: give `stator accelerator` --join HOST:PORT, the --peer-listen of one \
                     of its nodes"
                        .to_owned(),
                ));
            }
            (None, None) => found(&node_settings.place, &credentials, environment)?,
            (None, Some(joining)) => {
                let request = JoinRequest {
                    advertised_address: addresses.peer.clone(),
                    client_address: addresses.client.clone(),
                    zone: node_settings.zone.clone(),
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                    format: node_settings.format,
                    stores_nothing: node_settings.stores_nothing,
                    attempt_id: identity.directory.to_be_bytes().to_vec().into(),
                    ..JoinRequest::default()
                };
                join_through((joining, &node_settings.data), request, &credentials, environment).await?
            }
        };
        check_place(&member, &node_settings.place)?;
        if node_settings.peers.is_none() && !(member.node() == FIRST_NODE && member.contacts.is_empty()) {
            return Err(ServerError::Usage(format!(
                "{} holds a node of a cluster of several nodes: start it with `stator start`",
                directory.path().display()
            )));
        }
        identity.starts += 1;
        identity.member = Some(member.clone());
        file.save(&identity)?;
        let (node, start, process) = (member.node(), identity.starts, environment.random.next_u64());
        let (incarnations, history) = Incarnations::begin(directory.path(), node, (start, process))?;
        let (cluster, address) = (member.cluster_name(), addresses.peer.clone());
        let transport_identity = stator_transport::Identity { cluster, node, start, process, history, address };
        Ok(Standing { file, credentials, identity, member, incarnations: Arc::new(incarnations), transport_identity })
    }

    /// Creates the node's network, with the addresses and incarnations of other nodes that were known last.
    pub fn network(
        &self,
        node_settings: &NodeSettings,
        environment: &Environment,
        registry: &mut Registry,
    ) -> Result<(Arc<TonicNetwork>, RollbackGuard), ServerError> {
        let (identity, credentials) = (self.transport_identity.clone(), self.credentials.read()?);
        let network = Arc::new(TonicNetwork::new(identity, environment.clone(), credentials, registry)?);
        for (node, address) in self.member.contacts() {
            network.introduce(node, address);
        }
        let guard = RollbackGuard::new(self.incarnations.clone(), network.clone(), node_settings.stores_nothing);
        Ok((network, guard))
    }

    /// What makes the cluster, as long as it may not be made.
    pub fn founder(&self) -> Result<Option<ClusterIdentity>, ServerError> {
        if self.member.state == State::Joined {
            return Ok(None);
        }
        Ok(Some(ClusterIdentity {
            cluster_id: self.member.cluster,
            region: self.member.region.clone(),
            account_id: self.member.account_id.clone(),
            authority: self.credentials.authority()?,
        }))
    }

    /// What the node says of itself at this start.
    pub fn node_start(&self, addresses: Addresses, node_settings: &NodeSettings) -> NodeInfo {
        NodeInfo {
            directory: self.identity.directory,
            start_counter: self.identity.starts,
            peer_address: addresses.peer,
            client_address: addresses.client,
            zone: node_settings.zone.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format: node_settings.format,
        }
    }

    /// The cluster knows the node.
    pub fn joined(&mut self) -> Result<(), ServerError> {
        if self.member.state == State::Founding {
            self.member.state = State::Joined;
            self.keep()?;
        }
        self.credentials.hand_over()
    }

    fn keep(&mut self) -> Result<(), ServerError> {
        self.identity.member = Some(self.member.clone());
        Ok(self.file.save(&self.identity)?)
    }

    /// Runs for as long as the node does: keeps addresses for the next start, and shuts out who was removed.
    pub async fn follow(mut self, node: Arc<Node>, network: Arc<TonicNetwork>) {
        loop {
            let catalog = node.catalog();
            let mut contacts = BTreeMap::new();
            for other in catalog.nodes() {
                match other.state {
                    _ if other.id == node.id() => {}
                    NodeState::Removed => network.forget(other.id),
                    NodeState::Joined => {
                        network.require_start(other.id, other.info.start_counter);
                        network.set_address(other.id, &other.info.peer_address, other.info.start_counter);
                        contacts.insert(other.id.to_string(), other.info.peer_address.clone());
                    }
                }
            }
            if contacts != self.member.contacts {
                self.member.contacts = contacts;
                if let Err(error) = self.keep() {
                    tracing::error!("{}", error.explain());
                }
            }
            let seen = catalog.revision();
            node.catalog_becomes(|catalog| catalog.revision() > seen, Deadline(Duration::MAX)).await;
        }
    }
}

fn found(place: &Place, credentials: &CredentialFiles, environment: &Environment) -> Result<Membership, ServerError> {
    if place.region.is_none() {
        tracing::info!(
            "the new cluster's region is {REGION_DEFAULT} and cannot change. Linked clusters need different regions: if you plan several, \
             start anew with an empty directory and --region"
        );
    }
    let cluster = environment.random.next_u128();
    credentials.found(&cluster_name(cluster), FIRST_NODE)?;
    Ok(Membership {
        cluster,
        node: FIRST_NODE.0,
        region: place.region.clone().unwrap_or_else(|| REGION_DEFAULT.to_owned()),
        account_id: place.account_id.clone().unwrap_or_else(|| ACCOUNT_DEFAULT.to_owned()),
        state: State::Founding,
        contacts: BTreeMap::new(),
    })
}

async fn join_through(
    (joining, data): (&Joining, &Path),
    mut request: JoinRequest,
    credentials: &CredentialFiles,
    environment: &Environment,
) -> Result<Membership, ServerError> {
    let key = NodeKey::generate()?;
    request.public_key = key.public_key.clone().into();
    let until = environment.clock.elapsed() + JOIN_MAX;
    let mut secret = joining.secret.clone();
    let mut failures = 0_u32;
    let reply = loop {
        match attempt((&joining.address, data), &mut secret, request.clone(), environment).await {
            Ok(reply) => break reply,
            Err(ServerError::Transport(error @ TransportError::JoinUnreachable { .. }))
                if environment.clock.elapsed() < until =>
            {
                failures += 1;
                // Ever more rarely: it is mostly the same.
                if failures.is_power_of_two() {
                    tracing::warn!("{error}; trying again");
                }
                environment.sleep(JOIN_PAUSE).await;
            }
            // The node on this machine that is joined at that port is not the one that was meant.
            Err(ServerError::Transport(TransportError::SecretWrong { .. })) if joining.secret.is_none() => {
                return Err(neighbours::secret_needed(&joining.address));
            }
            Err(error) => return Err(error),
        }
    };
    let (ca_pem, certificate_pem) = (reply.ca_pem.clone(), reply.certificate_pem.clone());
    credentials.save(&Credentials { ca_pem, certificate_pem, key_pem: key.key_pem })?;
    membership(reply)
}

/// Keeps the secret that it finds: a reply may get lost, and the secret is good for one node.
async fn attempt(
    (address, data): (&str, &Path),
    secret: &mut Option<JoinSecret>,
    request: JoinRequest,
    environment: &Environment,
) -> Result<JoinReply, ServerError> {
    let secret = match secret {
        Some(secret) => secret,
        None => {
            let found = environment.timeout(JOIN_ATTEMPT_MAX, neighbours::join_secret(address, data)).await;
            let reason = "no answer in time".to_owned();
            let found = found.ok_or_else(|| TransportError::JoinUnreachable { address: address.to_owned(), reason })?;
            secret.insert(found?)
        }
    };
    Ok(join(environment, address, secret, request, JOIN_ATTEMPT_MAX).await?)
}

fn membership(reply: JoinReply) -> Result<Membership, ServerError> {
    let cluster = u128::from_str_radix(&reply.cluster_id, 16)
        .map_err(|_| ServerError::Administration("the cluster's id is not hexadecimal".to_owned()))?;
    tracing::info!(node = reply.node_id, cluster = reply.cluster_id, "joined");
    Ok(Membership {
        cluster,
        node: reply.node_id,
        region: reply.region,
        account_id: reply.account_id,
        state: State::Joined,
        contacts: reply.nodes.into_iter().map(|node| (node.id.to_string(), node.address)).collect(),
    })
}

fn check_place(member: &Membership, place: &Place) -> Result<(), ServerError> {
    let check = |flag: &str, asked: &Option<String>, fixed: &str| match asked {
        Some(asked) if asked != fixed => Err(ServerError::Usage(format!(
            "{flag} {asked}: the cluster's first start fixed it as {fixed}; leave the setting out, or begin a new cluster in \
             another data directory"
        ))),
        _ => Ok(()),
    };
    check("--region", &place.region, &member.region)?;
    check("--account-id", &place.account_id, &member.account_id)
}
