//! Links and unlinks other clusters. Each linked cluster is a region.

use super::global_tables;
use crate::{
    Catalog, LinkOrigin, LinkedRegion, Outcome, REGION_CONTACTS_MAX, REGIONS_MAX, RegionChange, RegionRefusal,
    RegionToken, RegionTokenHash, Stamp, done_if, region::UnlinkedRegion,
};
use stator_item::RegionId;

/// Maximum number of unexpired tokens for linking regions.
const REGION_TOKENS_MAX: usize = 100;
/// Maximum number of unlinked regions to remember. A record is needed only while some other region still advertises the
/// unlinked one.
const UNLINKED_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 40;
const CONTACT_BYTES_MAX: usize = 260;
const AUTHORITY_BYTES_MAX: usize = 4 << 10;
/// Maximum number of table names listed in an error.
const TABLES_NAMED_MAX: usize = 10;

impl RegionChange {
    pub(super) fn apply(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, RegionRefusal> {
        match self {
            RegionChange::AddToken { token, expires_ms, with_keys } => {
                add_token(catalog, token, RegionToken { expires_ms, cluster_id: None, with_keys }, at)
            }
            RegionChange::Link { regions, account_id, by } => {
                let own = catalog.identity.as_ref().map(|cluster| &cluster.account_id);
                if let Some(own) = own.filter(|own| **own != account_id) {
                    return Err(RegionRefusal::AccountMismatch { own: own.clone(), other: account_id });
                }
                link(catalog, regions, by, at)
            }
            RegionChange::Unlink { id } => unlink(catalog, id, at),
            RegionChange::CopyAccessKeys(mut keys) => {
                keys.retain(|key| !crate::section::has_access_key(catalog, &key.id));
                catalog.access_keys.copy(keys)
            }
            RegionChange::ReplaceCa { id, ca_pem, version } => replace_authority(catalog, id, ca_pem, version),
        }
    }
}

impl RegionTokenHash {
    /// Returns whether this token allows cluster `cluster_id` to link at `now_ms` (milliseconds since the Unix epoch).
    pub fn admits(&self, catalog: &Catalog, cluster_id: u128, now_ms: u64) -> bool {
        let token = catalog.replication.region_tokens.get(self).filter(|token| now_ms < token.expires_ms);
        token.is_some_and(|token| token.cluster_id.is_none_or(|known| known == cluster_id))
    }

    /// Returns whether clusters linked with this token copy each other's access keys.
    pub fn copies_keys(&self, catalog: &Catalog) -> bool {
        catalog.replication.region_tokens.get(self).is_some_and(|token| token.with_keys)
    }
}

impl LinkedRegion {
    /// Returns whether this linked region may copy the local cluster's access keys at `now_ms` (milliseconds since the
    /// Unix epoch). The region must have been linked with a token that allows this and has not expired.
    pub fn may_copy_keys(&self, catalog: &Catalog, now_ms: u64) -> bool {
        let mut tokens =
            catalog.replication.region_tokens.values().filter(|token| token.cluster_id == Some(self.cluster_id));
        tokens.any(|token| token.with_keys && now_ms < token.expires_ms)
    }

    /// Returns whether this description of a linked region has information that `catalog` lacks: new contact addresses,
    /// or a region that is not linked yet. Stale descriptions, from before this cluster unlinked the region, do not
    /// count.
    pub fn has_new_info(&self, catalog: &Catalog) -> bool {
        match catalog.replication.regions.get(&self.id) {
            Some(known) => self.contacts.iter().any(|contact| !known.contacts.contains(contact)),
            None => {
                let before = catalog.replication.unlinked_regions.get(&self.id);
                before.is_none_or(|before| before.unlinked_ms < self.linked_ms)
            }
        }
    }

    fn check(&self) -> Result<(), RegionRefusal> {
        let is_name_char = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_valid = (1..=NAME_BYTES_MAX).contains(&self.name.len())
            && self.name.bytes().all(is_name_char)
            && self.id == RegionId::of_cluster(self.cluster_id)
            && self.ca_pem.len() <= AUTHORITY_BYTES_MAX
            && self.contacts.iter().all(|contact| contact.len() <= CONTACT_BYTES_MAX);
        if is_valid { Ok(()) } else { Err(RegionRefusal::Malformed(self.name.chars().take(NAME_BYTES_MAX).collect())) }
    }
}

fn add_token(
    catalog: &mut Catalog,
    token: RegionTokenHash,
    details: RegionToken,
    at: &Stamp,
) -> Result<Outcome, RegionRefusal> {
    if catalog.replication.region_tokens.contains_key(&token) {
        return Ok(Outcome::Unchanged);
    }
    if catalog.replication.region_tokens.values().filter(|known| at.now_ms < known.expires_ms).count()
        >= REGION_TOKENS_MAX
    {
        return Err(RegionRefusal::TokensMax { max: REGION_TOKENS_MAX });
    }
    catalog.replication.region_tokens.retain(|_, known| at.now_ms < known.expires_ms);
    catalog.replication.region_tokens.insert(token, details);
    Ok(Outcome::Done)
}

fn link(
    catalog: &mut Catalog,
    regions: Vec<LinkedRegion>,
    by: LinkOrigin,
    at: &Stamp,
) -> Result<Outcome, RegionRefusal> {
    let Some(own) = catalog.identity.as_ref().map(|cluster| (cluster.cluster_id, cluster.region.clone())) else {
        return Ok(Outcome::Unchanged);
    };
    let first = regions.first().map(|region| region.cluster_id);
    if first == Some(own.0) {
        return Err(RegionRefusal::SameCluster);
    }
    let mut tokens = catalog.replication.region_tokens.clone();
    if let LinkOrigin::Token(token) = by {
        let known = tokens.get_mut(&token).filter(|_| first.is_some_and(|id| token.admits(catalog, id, at.now_ms)));
        known.ok_or(RegionRefusal::BadToken)?.cluster_id = first;
    }
    let mut linked = catalog.replication.regions.clone();
    for mut region in regions.into_iter().filter(|region| region.cluster_id != own.0) {
        match by {
            LinkOrigin::Region if !region.has_new_info(catalog) => continue,
            LinkOrigin::Region => {}
            LinkOrigin::Operator | LinkOrigin::Token(_) => region.linked_ms = at.now_ms,
        }
        region.check()?;
        let others = linked.values().map(|other| (other.cluster_id, &other.name)).chain([(own.0, &own.1)]);
        for (cluster_id, name) in others.filter(|(cluster_id, _)| *cluster_id != region.cluster_id) {
            if RegionId::of_cluster(cluster_id) == region.id {
                return Err(RegionRefusal::SameId(region.name, region.id));
            }
            if *name == region.name {
                return Err(RegionRefusal::SameName(region.name));
            }
        }
        let known = linked.remove(&region.id);
        // Only the first region describes itself. The others are that region's view of its own links.
        let is_direct = by != LinkOrigin::Region && first == Some(region.cluster_id);
        if is_direct {
            known.as_ref().map_or(Ok(()), |known| check_cas_are_confirmed(known, &region))?;
        }
        linked.insert(region.id, merge_with_known(region, known)?);
    }
    if linked.len() > REGIONS_MAX {
        return Err(RegionRefusal::RegionsMax { max: REGIONS_MAX });
    }
    let changed = linked != catalog.replication.regions || tokens != catalog.replication.region_tokens;
    catalog.replication.unlinked_regions.retain(|id, _| !linked.contains_key(id));
    (catalog.replication.regions, catalog.replication.region_tokens) = (linked, tokens);
    Ok(done_if(changed))
}

/// Merges a region's description with the stored one. New contact addresses come first. Stored ones are kept, because
/// one of them may be a load balancer that the region itself does not know about.
fn merge_with_known(mut region: LinkedRegion, known: Option<LinkedRegion>) -> Result<LinkedRegion, RegionRefusal> {
    if let Some(mut known) = known {
        // Accept the region if its reported and its stored CA certificates have at least one in common, because it may
        // be rotating its CA. The region reports its new CA separately.
        if !share_certificate(&known.ca_pem, &region.ca_pem) {
            return Err(RegionRefusal::CaMismatch(region.name));
        }
        region.contacts.retain(|contact| !known.contacts.contains(contact));
        region.contacts.append(&mut known.contacts);
        region.linked_ms = known.linked_ms;
        (region.ca_pem, region.ca_version) = (known.ca_pem, known.ca_version);
    }
    region.contacts.truncate(REGION_CONTACTS_MAX);
    Ok(region)
}

/// Checks that a region presents every CA that is stored for it. A third region may have announced it with an extra CA,
/// in order to pose as it once it shares keys.
///
/// Storing the presented CAs instead would be unsafe. The other side of a link can claim any cluster id, so it could
/// add its CA to a region that shares keys. And the holder of a removed CA could restore it with a concurrent report.
fn check_cas_are_confirmed(known: &LinkedRegion, presented: &LinkedRegion) -> Result<(), RegionRefusal> {
    let is_confirmed = certificates(&known.ca_pem).all(|stored| has_certificate(&presented.ca_pem, stored));
    if is_confirmed { Ok(()) } else { Err(RegionRefusal::CaMismatch(presented.name.clone())) }
}

fn share_certificate(one: &str, other: &str) -> bool {
    certificates(one).any(|certificate| has_certificate(other, certificate))
}

fn has_certificate(pem: &str, certificate: &str) -> bool {
    certificates(pem).any(|other| other == certificate)
}

fn certificates(pem: &str) -> impl Iterator<Item = &str> {
    pem.split_inclusive("-----END CERTIFICATE-----").map(str::trim).filter(|certificate| !certificate.is_empty())
}

fn replace_authority(
    catalog: &mut Catalog,
    id: RegionId,
    ca_pem: String,
    version: u64,
) -> Result<Outcome, RegionRefusal> {
    match catalog.replication.regions.get_mut(&id) {
        Some(known) if known.ca_version < version => {
            let region = LinkedRegion { ca_pem, ca_version: version, ..known.clone() };
            region.check()?;
            *known = region;
            Ok(Outcome::Done)
        }
        _ => Ok(Outcome::Unchanged),
    }
}

fn unlink(catalog: &mut Catalog, id: RegionId, at: &Stamp) -> Result<Outcome, RegionRefusal> {
    let Some(region) = catalog.replication.regions.get(&id) else { return Ok(Outcome::Unchanged) };
    let own = catalog.regions().own().unwrap_or(id);
    let shared = catalog
        .replication
        .global_tables
        .iter()
        .filter(|(_, global)| global.receivers(own).any(|receiver| receiver == id));
    let tables = shared.filter_map(|(table, _)| catalog.tables.get(table)).map(|table| table.name.clone());
    let tables: Vec<String> = tables.take(TABLES_NAMED_MAX).collect();
    if !tables.is_empty() {
        return Err(RegionRefusal::HasReplicas { region: region.name.clone(), tables });
    }
    super::strong_tables::check_unlink(catalog, id)?;
    // Revoke the link tokens that the region used, so that it cannot link again with them.
    let (cluster_id, name) = (region.cluster_id, region.name.clone());
    catalog.replication.region_tokens.retain(|_, token| token.cluster_id != Some(cluster_id));
    catalog.replication.regions.remove(&id);
    global_tables::on_region_unlinked(catalog, id);
    if catalog.replication.unlinked_regions.len() >= UNLINKED_MAX {
        let oldest =
            catalog.replication.unlinked_regions.iter().min_by_key(|(_, region)| region.unlinked_ms).map(|(id, _)| *id);
        oldest.and_then(|oldest| catalog.replication.unlinked_regions.remove(&oldest));
    }
    catalog.replication.unlinked_regions.insert(id, UnlinkedRegion { name, unlinked_ms: at.now_ms });
    Ok(Outcome::Done)
}
