//! Establishes the node's cluster membership (bootstrap, join or restart), and keeps the stored membership data up to
//! date.

use crate::{
    credentials::CredentialFiles,
    error::ServerError,
    identity::{Identity, IdentityFile, Membership, State},
    incarnations::{Incarnations, RollbackGuard},
    local_discovery,
    node_settings::{JoinSettings, NodeSettings},
    settings::ArnSettings,
};
use prometheus_client::registry::Registry;
use stator_admin::cluster_name;
use stator_catalog::{Catalog, ClusterIdentity, FIRST_NODE, NodeInfo, NodeState, encryption::DiskEncryption};
use stator_cluster::{Deadline, Node};
use stator_environment::{Environment, Network};
use stator_item::NodeId;
use stator_storage::DataDirectory;
use stator_transport::{Credentials, JoinReply, JoinRequest, JoinSecret, NodeKey, TonicNetwork, TransportError, join};
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

const REGION_DEFAULT: &str = "us-east-1";
const ACCOUNT_DEFAULT: &str = "000000000000";
/// How long a node keeps retrying to join through an unresponsive peer, which may still be starting.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const JOIN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const JOIN_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The `host:port` addresses that this node advertises to peers and clients.
pub struct Addresses {
    pub peer: String,
    pub client: String,
}

/// The membership state of a node that knows its cluster and has recorded this start on disk.
pub struct MembershipState {
    file: IdentityFile,
    pub credentials: CredentialFiles,
    identity: Identity,
    pub member: Membership,
    incarnations: Arc<Incarnations>,
    transport_identity: stator_transport::Identity,
}

impl MembershipState {
    /// Loads the node's identity, bootstrapping or joining a cluster if it has none yet, and records this start on
    /// disk.
    pub async fn establish(
        node_settings: &NodeSettings,
        directory: &DataDirectory,
        addresses: &Addresses,
        environment: &Environment,
    ) -> Result<MembershipState, ServerError> {
        let file = IdentityFile::of(directory.path(), &node_settings.storage.encryption);
        let credentials = CredentialFiles::of(directory.path(), &node_settings.storage.encryption);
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
            (None, None) if node_settings.is_accelerator => {
                return Err(ServerError::Usage(
                    "an accelerator node must join an existing cluster: pass --join HOST:PORT to `stator accelerator`, \
                     using the --peer-listen address of one of the cluster's nodes"
                        .to_owned(),
                ));
            }
            (None, None) => bootstrap_cluster(&node_settings.arn, &credentials, environment)?,
            (None, Some(joining)) => {
                let request = JoinRequest {
                    advertised_address: addresses.peer.clone(),
                    client_address: addresses.client.clone(),
                    zone: node_settings.zone.clone(),
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                    format: node_settings.format,
                    is_accelerator: node_settings.is_accelerator,
                    has_master_key: node_settings.encryption.master.is_some(),
                    has_encrypted_disks: node_settings.encryption.has_encrypted_disks,
                    attempt_id: identity.directory.to_be_bytes().to_vec().into(),
                    ..JoinRequest::default()
                };
                join_through((joining, &node_settings.data), request, &credentials, environment).await?
            }
        };
        check_arn_settings(&member, &node_settings.arn)?;
        if node_settings.peers.is_none() && !(member.node() == FIRST_NODE && member.contacts.is_empty()) {
            return Err(ServerError::Usage(format!(
                "{} belongs to a multi-node cluster: start it with `stator start`",
                directory.path().display()
            )));
        }
        identity.starts += 1;
        identity.member = Some(member.clone());
        file.save(&identity)?;
        let (node, start, process) = (member.node(), identity.starts, environment.random.next_u64());
        let (incarnations, history) = Incarnations::record_start(directory.path(), node, (start, process))?;
        let (cluster, address) = (member.cluster_name(), addresses.peer.clone());
        let transport_identity = stator_transport::Identity { cluster, node, start, process, history, address };
        Ok(MembershipState {
            file,
            credentials,
            identity,
            member,
            incarnations: Arc::new(incarnations),
            transport_identity,
        })
    }

    /// Creates the node's network layer, initialized with the last known address and process of each other node.
    pub fn network(
        &self,
        node_settings: &NodeSettings,
        environment: &Environment,
        registry: &mut Registry,
    ) -> Result<(Arc<TonicNetwork>, RollbackGuard), ServerError> {
        let (identity, credentials) = (self.transport_identity.clone(), self.credentials.read()?);
        let network = Arc::new(TonicNetwork::new(identity, environment.clone(), credentials, registry)?);
        for (node, address) in self.member.contacts() {
            network.register_peer(node, address);
        }
        let guard = RollbackGuard::new(self.incarnations.clone(), network.clone(), node_settings.is_accelerator);
        Ok((network, guard))
    }

    /// Returns the identity with which to initialize the cluster, or `None` if this node is not bootstrapping it.
    pub fn bootstrap_identity(&self) -> Result<Option<ClusterIdentity>, ServerError> {
        if self.member.state == State::Joined {
            return Ok(None);
        }
        Ok(Some(ClusterIdentity {
            cluster_id: self.member.cluster,
            region: self.member.region.clone(),
            account_id: self.member.account_id.clone(),
            authority: self.credentials.read_ca()?,
        }))
    }

    /// Returns the information that the node registers in the catalog for this start.
    pub fn node_start(&self, addresses: Addresses, node_settings: &NodeSettings) -> NodeInfo {
        let encryption = &node_settings.encryption;
        NodeInfo {
            directory: self.identity.directory,
            start_counter: self.identity.starts,
            peer_address: addresses.peer,
            client_address: addresses.client,
            zone: node_settings.zone.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format: node_settings.format,
            encryption: DiskEncryption::new(encryption.master.is_some(), encryption.has_encrypted_disks),
            table_units_max: node_settings.tables.units_max,
        }
    }

    /// Records that the node is registered in the catalog, and deletes the local copy of the CA key.
    pub fn mark_joined(&mut self) -> Result<(), ServerError> {
        if self.member.state == State::Bootstrapping {
            self.member.state = State::Joined;
            self.save()?;
        }
        self.credentials.remove_ca_key()
    }

    fn save(&mut self) -> Result<(), ServerError> {
        self.identity.member = Some(self.member.clone());
        Ok(self.file.save(&self.identity)?)
    }

    /// Watches the catalog for the lifetime of the node. Saves peer addresses for the next start, and blocks nodes that
    /// were removed.
    pub async fn follow(mut self, node: Arc<Node>, network: Arc<TonicNetwork>) {
        loop {
            let catalog = node.catalog();
            set_peers(&network, &catalog, node.id());
            let others = catalog.joined_nodes().filter(|other| other.id != node.id());
            let contacts = others.map(|other| (other.id.to_string(), other.info.peer_address.clone())).collect();
            if contacts != self.member.contacts {
                self.member.contacts = contacts;
                if let Err(error) = self.save() {
                    tracing::error!("{}", error.explain());
                }
            }
            let seen = catalog.revision();
            node.wait_for_catalog(|catalog| catalog.revision() > seen, Deadline(Duration::MAX)).await;
        }
    }
}

/// Tells the network of node `own` where the cluster's other nodes are, and which ones were removed.
pub fn set_peers(network: &TonicNetwork, catalog: &Catalog, own: NodeId) {
    for other in catalog.nodes().filter(|other| other.id != own) {
        match other.state {
            NodeState::Removed => network.forget(other.id),
            NodeState::Joined => {
                network.require_start(other.id, other.info.start_counter);
                network.set_address(other.id, &other.info.peer_address, other.info.start_counter);
            }
        }
    }
}

fn bootstrap_cluster(
    arn: &ArnSettings,
    credentials: &CredentialFiles,
    environment: &Environment,
) -> Result<Membership, ServerError> {
    if arn.region.is_none() {
        tracing::info!(
            "the new cluster's region is {REGION_DEFAULT} and cannot be changed later. Linked clusters need different \
             regions: if you plan several, start again with an empty directory and --region"
        );
    }
    let cluster = environment.random.next_u128();
    credentials.bootstrap(&cluster_name(cluster), FIRST_NODE)?;
    Ok(Membership {
        cluster,
        node: FIRST_NODE.0,
        region: arn.region.clone().unwrap_or_else(|| REGION_DEFAULT.to_owned()),
        account_id: arn.account_id.clone().unwrap_or_else(|| ACCOUNT_DEFAULT.to_owned()),
        state: State::Bootstrapping,
        contacts: BTreeMap::new(),
    })
}

async fn join_through(
    (joining, data): (&JoinSettings, &Path),
    mut request: JoinRequest,
    credentials: &CredentialFiles,
    environment: &Environment,
) -> Result<Membership, ServerError> {
    let key = NodeKey::generate()?;
    request.public_key = key.public_key.clone().into();
    let until = environment.clock.elapsed() + JOIN_TIMEOUT;
    let mut secret = joining.secret.clone();
    let mut failures = 0_u32;
    let reply = loop {
        match try_join((&joining.address, data), &mut secret, request.clone(), environment).await {
            Ok(reply) => break reply,
            Err(ServerError::Transport(error @ TransportError::JoinUnreachable { .. }))
                if environment.clock.elapsed() < until =>
            {
                failures += 1;
                // Log with exponential backoff, because the error is usually the same each time.
                if failures.is_power_of_two() {
                    tracing::warn!("{error}; trying again");
                }
                environment.sleep(JOIN_RETRY_DELAY).await;
            }
            // The secret is wrong because it was discovered automatically from a node on this machine. That node has
            // the same port as the join address, but the address refers to a different node.
            Err(ServerError::Transport(TransportError::SecretWrong { .. })) if joining.secret.is_none() => {
                return Err(local_discovery::secret_needed(&joining.address));
            }
            Err(error) => return Err(error),
        }
    };
    let (ca_pem, certificate_pem) = (reply.ca_pem.clone(), reply.certificate_pem.clone());
    credentials.save(&Credentials { ca_pem, certificate_pem, key_pem: key.key_pem })?;
    membership(reply)
}

/// Makes one join attempt. A secret obtained through local discovery is kept for retries, because the reply may be lost
/// and the secret admits only one node.
async fn try_join(
    (address, data): (&str, &Path),
    secret: &mut Option<JoinSecret>,
    request: JoinRequest,
    environment: &Environment,
) -> Result<JoinReply, ServerError> {
    let secret = match secret {
        Some(secret) => secret,
        None => {
            let found = environment.timeout(JOIN_ATTEMPT_TIMEOUT, local_discovery::join_secret(address, data)).await;
            let reason = "timed out".to_owned();
            let found = found.ok_or_else(|| TransportError::JoinUnreachable { address: address.to_owned(), reason })?;
            secret.insert(found?)
        }
    };
    Ok(join(environment, address, secret, request, JOIN_ATTEMPT_TIMEOUT).await?)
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

fn check_arn_settings(member: &Membership, arn: &ArnSettings) -> Result<(), ServerError> {
    let check = |flag: &str, requested: &Option<String>, fixed: &str| match requested {
        Some(requested) if requested != fixed => Err(ServerError::Usage(format!(
            "{flag} {requested}: this was fixed as {fixed} when the cluster was created; omit the setting, or create a \
             new cluster in another data directory"
        ))),
        _ => Ok(()),
    };
    check("--region", &arn.region, &member.region)?;
    check("--account-id", &arn.account_id, &member.account_id)
}
