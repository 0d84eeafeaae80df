//! The steps that the operations share: authorization, lookups, changes and pagination.

use super::action;
use crate::router::Router;
use stator_aws::{Error, ErrorResponse, arn::Owner, pagination};
use stator_catalog::{Catalog, CatalogRefusal};
use stator_eventbridge_model::{
    api::{Operation, names::bus_name, refused},
    state::{Bus, BusChange, BusRefusal, Buses, DEFAULT_BUS, Rule, RuleChange, Tags, bus_arn, rule_arn},
};
use stator_gateway::{Allowed, Call, Guarded, Keys, Resource, find_tag};
use std::sync::Arc;

const PAGE_MAX: usize = 100;

pub(super) type Answer<T> = Result<T, ErrorResponse>;

pub(super) struct Request<'a> {
    pub call: &'a Call<'a>,
    pub operation: Operation,
    pub router: &'a Guarded<Router>,
    pub owner: Owner,
    pub catalog: Arc<Catalog>,
}

/// A bus, or one of its rules. It need not exist.
#[derive(Clone, Copy)]
pub(super) struct Named<'a> {
    pub bus: &'a str,
    pub rule: Option<&'a str>,
}

impl Named<'_> {
    pub fn tags(self, catalog: &Catalog) -> Option<&Tags> {
        let bus = catalog.section::<Buses>().bus(self.bus)?;
        self.rule.map_or(Some(&bus.tags), |rule| Some(&bus.rules.get(rule)?.tags))
    }

    pub fn not_found(self) -> ErrorResponse {
        refused(CatalogRefusal::from(match self.rule {
            Some(rule) => BusRefusal::NoSuchRule(self.bus.to_owned(), rule.to_owned()),
            None => BusRefusal::NoSuchBus(self.bus.to_owned()),
        }))
    }
}

impl Resource for Named<'_> {
    fn arn(&self, owner: &Owner) -> String {
        self.rule.map_or_else(|| bus_arn(owner, self.bus), |rule| rule_arn(owner, self.bus, rule))
    }

    fn tag<'a>(&'a self, catalog: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(self.tags(catalog)?, key)
    }
}

impl Request<'_> {
    /// Returns the resource for a request's `EventBusName` and the name of a rule.
    pub fn named<'n>(&self, bus: &'n Option<String>, rule: Option<&'n str>) -> Named<'n> {
        Named { bus: bus_name(&self.owner, bus.as_deref()), rule }
    }

    pub fn authorize(&self, resource: &impl Resource, keys: &Keys) -> Result<Allowed, Error> {
        self.call.authorize_with(action(self.operation), resource, keys)
    }

    /// Authorizes an operation that creates a resource. As at AWS, its tags also need `events:TagResource`.
    pub fn authorize_creation(&self, resource: Named<'_>, keys: Keys, tags: &Tags) -> Result<Allowed, Error> {
        let keys = keys.with_request_tags(tags);
        let allowed = self.authorize(&resource, &keys)?;
        if !tags.is_empty() {
            self.call.authorize_with(action(Operation::TagResource), &resource, &keys)?;
        }
        Ok(allowed)
    }

    pub fn bus(&self, named: Named<'_>) -> Answer<&Bus> {
        let bus = self.catalog.section::<Buses>().bus(named.bus);
        Ok(bus.ok_or_else(|| Named { rule: None, ..named }.not_found())?)
    }

    pub fn rule(&self, named: Named<'_>) -> Answer<&Rule> {
        Ok(self.bus(named)?.rules.get(named.rule.unwrap_or_default()).ok_or_else(|| named.not_found())?)
    }

    pub async fn change(&self, allowed: Allowed, change: BusChange) -> Answer<()> {
        let gateway = self.call.gateway;
        gateway.change_catalog(allowed, change.into(), gateway.request_deadline(), refused).await.map(drop)
    }

    /// Changes a rule, and returns once every later event is matched with the change.
    pub async fn change_rule(&self, allowed: Allowed, named: Named<'_>, change: RuleChange) -> Answer<()> {
        let (bus, name) = (named.bus.to_owned(), named.rule.unwrap_or_default().to_owned());
        self.change(allowed, BusChange::Rule { bus, name, change }).await?;
        let router = self.router.get(allowed);
        let published = router.publish_version(named.bus, self.call.gateway.request_deadline()).await;
        if named.bus == DEFAULT_BUS {
            // Executions send no events while their node knows no rule for them.
            router.messages.lease.wait_for_expiry().await;
        }
        Ok(published.map_err(|error| Error::Internal(error.to_string()))?)
    }
}

/// Returns a page of items that are sorted by name, and the next token, which is the page's last name.
pub(super) fn page<'a, T>(
    items: impl IntoIterator<Item = (&'a str, T)>,
    prefix: Option<&str>,
    (token, limit): (Option<&str>, Option<u64>),
) -> (Vec<(&'a str, T)>, Option<String>) {
    let is_listed = |name: &str| name.starts_with(prefix.unwrap_or_default()) && Some(name) > token;
    let listed = items.into_iter().filter(|(name, _)| is_listed(name));
    pagination::page(listed, pagination::limit(limit, PAGE_MAX), |(name, _)| (*name).to_owned())
}
