//! The changes of user pools.

use super::{
    AppClient, AttributeSchema, ClientSettings, Group, GroupSettings, PoolSettings, ResourceServer, SigningKey,
    UserPool, UserPools, pool_arn,
};
use serde::{Deserialize, Serialize};
use stator_aws::{
    arn::Owner,
    tags::{self, TAGS_MAX, Tags},
};
use stator_catalog::{
    Catalog, CatalogRefusal, Change, Outcome, Stamp,
    deleted_secrets::Secrets,
    section::{Backup, Event, ListedResource, Section, Unused},
};
use std::sync::Arc;

// AWS's default quotas, except for the last.
const POOLS_MAX: usize = 1_000;
const CUSTOM_ATTRIBUTES_MAX: usize = 50;
const RESOURCE_SERVERS_MAX: usize = 25;
/// The most clients and groups of one pool. Every node holds the whole catalog.
const CLIENTS_OR_GROUPS_MAX: usize = 1_000;

/// A change of the user pools.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum PoolChange {
    /// Adds a new pool, or one from a cluster backup. It can be repeated.
    Create(Arc<UserPool>),
    /// Changes the pool with this id.
    Update(String, Box<PoolUpdate>),
    /// Removes the pool with this id, and starts the deletion of its items.
    Delete(String),
    /// Records that the items of the deleted pool with this id are gone.
    FinishDeletion(String),
}

/// A change of one pool. Clients are named by id, groups by name, and resource servers by identifier.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum PoolUpdate {
    /// Replaces the settings, and the tags if there are any. An empty name keeps the old one.
    Settings(Box<PoolSettings>, Option<Tags>),
    AddAttributes(Vec<AttributeSchema>),
    /// Sets the tags, and removes the keys.
    Tag(Tags, Vec<String>),
    CreateClient(Arc<AppClient>),
    /// Replaces the settings. An empty name keeps the old one.
    UpdateClient(String, Box<ClientSettings>),
    DeleteClient(String),
    CreateGroup(String, GroupSettings),
    UpdateGroup(String, GroupSettings),
    DeleteGroup(String),
    CreateResourceServer(String, ResourceServer),
    UpdateResourceServer(String, ResourceServer),
    DeleteResourceServer(String),
    CreateDomain(String),
    DeleteDomain(String),
    /// Sets the keys for ID tokens and for access tokens, unless the pool has them.
    SigningKeys(Box<[SigningKey; 2]>),
}

/// The reason why a change was refused. The texts are the API's error messages.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum PoolRefusal {
    /// Holds the kind and the name of the resource.
    #[error("{0} does not exist.")]
    NotFound(String),
    #[error("A group with the name {0} already exists.")]
    GroupExists(String),
    /// Holds the limit and what it counts.
    #[error("There can be at most {0} {1}.")]
    TooMany(usize, String),
    /// The change contradicts the pool's state.
    #[error("{0}")]
    Invalid(String),
}

impl PoolRefusal {
    /// Returns the refusal for a missing resource of a kind such as `User pool`.
    pub fn not_found(kind: &str, name: &str) -> PoolRefusal {
        PoolRefusal::NotFound(format!("{kind} {name}"))
    }
}

fn require(condition: bool, message: &str) -> Result<(), PoolRefusal> {
    if condition { Ok(()) } else { Err(PoolRefusal::Invalid(message.to_owned())) }
}

fn check_count(count: usize, max: usize, what: &str) -> Result<(), PoolRefusal> {
    if count > max { Err(PoolRefusal::TooMany(max, what.to_owned())) } else { Ok(()) }
}

impl UserPools {
    fn change(&mut self, change: PoolChange, now_ms: u64) -> Result<(), PoolRefusal> {
        let pool = match change {
            PoolChange::Create(pool) => {
                if self.get(&pool.id).is_some_and(|existing| existing.keys.secret == pool.keys.secret) {
                    return Ok(());
                }
                let is_free = self.get(&pool.id).is_none() && !self.deleted.contains(&pool.id);
                require(is_free, "Another user pool has this id: try again.")?;
                check_count(self.by_id.len() + 1, POOLS_MAX, "user pools")?;
                Arc::unwrap_or_clone(pool)
            }
            PoolChange::Update(id, update) => {
                let mut pool = UserPool::clone(self.get(&id).ok_or_else(|| PoolRefusal::not_found("User pool", &id))?);
                pool.update(*update, now_ms)?;
                pool
            }
            PoolChange::Delete(id) => {
                let pool = self.by_id.remove(&id).ok_or_else(|| PoolRefusal::not_found("User pool", &id))?;
                let is_protected = pool.settings.has_deletion_protection;
                require(!is_protected, "The user pool has deletion protection: deactivate it first.")?;
                require(pool.domain.is_none(), "The user pool has a domain: delete it first.")?;
                self.deleted.insert(id);
                return Ok(());
            }
            PoolChange::FinishDeletion(id) => {
                self.deleted.remove(&id);
                return Ok(());
            }
        };
        let owner = pool.domain.as_deref().and_then(|domain| self.with_domain(domain));
        require(owner.is_none_or(|owner| owner.id == pool.id), "Domain already associated with another user pool.")?;
        pool.check_limits()?;
        self.by_id.insert(pool.id.clone(), Arc::new(pool));
        Ok(())
    }
}

impl UserPool {
    fn check_limits(&self) -> Result<(), PoolRefusal> {
        let custom = self.schema.iter().filter(|attribute| attribute.name.starts_with("custom:"));
        check_count(custom.count(), CUSTOM_ATTRIBUTES_MAX, "custom attributes in a user pool")?;
        check_count(self.tags.len(), TAGS_MAX, "tags on a user pool")?;
        check_count(self.clients.len(), CLIENTS_OR_GROUPS_MAX, "app clients in a user pool")?;
        check_count(self.groups.len(), CLIENTS_OR_GROUPS_MAX, "groups in a user pool")?;
        check_count(self.resource_servers.len(), RESOURCE_SERVERS_MAX, "resource servers in a user pool")
    }

    fn update(&mut self, update: PoolUpdate, now_ms: u64) -> Result<(), PoolRefusal> {
        let no_client = |id: &str| PoolRefusal::not_found("User pool client", id);
        let no_group = |name: &str| PoolRefusal::not_found("Group", name);
        let no_server = |identifier: &str| PoolRefusal::not_found("Resource server", identifier);
        match update {
            PoolUpdate::Settings(settings, tags) => self.replace_settings(*settings, tags, now_ms),
            PoolUpdate::AddAttributes(attributes) => {
                for attribute in attributes {
                    require(self.attribute(&attribute.name).is_none(), "The user pool already has this attribute.")?;
                    self.schema.push(attribute);
                }
            }
            PoolUpdate::Tag(set, remove) => {
                let too_many = PoolRefusal::TooMany(TAGS_MAX, "tags on a user pool".to_owned());
                tags::apply(&mut self.tags, set, &remove, too_many)?;
            }
            PoolUpdate::CreateClient(client) => _ = self.clients.insert(client.id.clone(), client),
            PoolUpdate::UpdateClient(id, mut settings) => {
                let client = Arc::make_mut(self.clients.get_mut(&id).ok_or_else(|| no_client(&id))?);
                if settings.name.is_empty() {
                    settings.name.clone_from(&client.settings.name);
                }
                (client.settings, client.modified_ms) = (*settings, now_ms);
            }
            PoolUpdate::DeleteClient(id) => _ = self.clients.remove(&id).ok_or_else(|| no_client(&id))?,
            PoolUpdate::CreateGroup(name, _) if self.groups.contains_key(&name) => {
                return Err(PoolRefusal::GroupExists(name));
            }
            PoolUpdate::CreateGroup(name, settings) => {
                self.last_group_id = now_ms.max(self.last_group_id + 1);
                let group = Group { id: self.last_group_id, created_ms: now_ms, modified_ms: now_ms, settings };
                self.groups.insert(name, Arc::new(group));
            }
            PoolUpdate::UpdateGroup(name, new) => {
                let group = Arc::make_mut(self.groups.get_mut(&name).ok_or_else(|| no_group(&name))?);
                let old = std::mem::take(&mut group.settings);
                group.modified_ms = now_ms;
                group.settings = GroupSettings {
                    description: new.description.or(old.description),
                    role_arn: new.role_arn.or(old.role_arn),
                    precedence: new.precedence.or(old.precedence),
                };
            }
            PoolUpdate::DeleteGroup(name) => _ = self.groups.remove(&name).ok_or_else(|| no_group(&name))?,
            PoolUpdate::CreateResourceServer(identifier, server) => {
                let is_new = self.resource_servers.insert(identifier, Arc::new(server)).is_none();
                require(is_new, "The user pool already has a resource server with this identifier.")?;
            }
            PoolUpdate::UpdateResourceServer(identifier, server) => {
                *self.resource_servers.get_mut(&identifier).ok_or_else(|| no_server(&identifier))? = Arc::new(server);
            }
            PoolUpdate::DeleteResourceServer(identifier) => {
                self.resource_servers.remove(&identifier).ok_or_else(|| no_server(&identifier))?;
            }
            PoolUpdate::CreateDomain(domain) => {
                require(self.domain.replace(domain).is_none(), "User pool already has a domain configured.")?;
            }
            PoolUpdate::DeleteDomain(domain) => {
                require(self.domain.take() == Some(domain), "No such domain or user pool exists.")?;
            }
            PoolUpdate::SigningKeys(_) if self.has_signing_keys() => {}
            PoolUpdate::SigningKeys(new) => {
                let keys = Arc::make_mut(&mut self.keys);
                [keys.id_token, keys.access_token] = *new;
            }
        }
        Ok(())
    }

    fn replace_settings(&mut self, mut settings: PoolSettings, tags: Option<Tags>, now_ms: u64) {
        if settings.name.is_empty() {
            settings.name.clone_from(&self.settings.name);
        }
        (self.settings, self.modified_ms) = (settings, now_ms);
        if let Some(tags) = tags {
            self.tags = tags;
        }
    }
}

impl Section for UserPools {
    const NUMBER: u8 = 210;
    const BACKUP: Backup = Backup::Coordinated;
    const SECRETS: Option<fn(&Self, &mut Secrets)> = Some(|pools, secrets| {
        for pool in pools.iter() {
            secrets.add(&pool.keys);
            pool.clients.values().filter_map(|client| client.secret.as_ref()).for_each(|secret| secrets.add(secret));
        }
    });
    type Change = PoolChange;
    type Outcome = Unused;
    type Refusal = PoolRefusal;

    fn apply(change: PoolChange, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let mut pools = catalog.section::<UserPools>().clone();
        pools.change(change, at.now_ms)?;
        if pools == *catalog.section::<UserPools>() {
            return Ok(Outcome::Unchanged);
        }
        *catalog.section_mut::<UserPools>() = pools;
        Ok(Outcome::Done)
    }

    fn on_event(catalog: &mut Catalog, event: Event<'_>) {
        if let Event::Cloned(_) = event {
            let pools = catalog.section_mut::<UserPools>().by_id.values_mut();
            pools.for_each(|pool| *pool = Arc::new(pool.for_new_cluster()));
        }
    }

    fn resources(&self, owner: &Owner) -> Vec<ListedResource> {
        let read = "cognito-idp:ListTagsForResource";
        self.iter().map(|pool| ListedResource::tagged(pool_arn(owner, &pool.id), read, &pool.tags)).collect()
    }

    stator_catalog::section_vtable!();
}

stator_catalog::section_from!(UserPools: PoolChange => Change);
stator_catalog::section_from!(UserPools: PoolRefusal => CatalogRefusal);
