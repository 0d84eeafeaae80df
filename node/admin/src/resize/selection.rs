//! Chooses the partitions that an operator's request splits, merges or moves. These functions only read the catalog.

use base64::{Engine, engine::general_purpose::STANDARD};
use stator_catalog::{
    Catalog, KeyAttribute, Member, MembershipProposal, PartitionDescription, Resizes, SystemTable,
    TABLE_PARTITIONS_MAX, placement::Zones,
};
use stator_item::{KeyPart, KeyType, Number, PartitionId, TableId, Token};
use stator_proto::admin::{merge_table_request as merge, split_table_request as split};
use std::{cmp::Reverse, sync::Arc};
use tonic::Status;

/// The table or index whose partitions are split or merged.
pub(super) struct Subject {
    pub id: TableId,
    /// `table NAME` or `index TABLE/NAME`.
    pub name: String,
    /// The attributes whose hash is the token.
    partition_key: Vec<KeyAttribute>,
}

impl Subject {
    /// Finds the global or vector index named `index`, or the table itself if `index` is empty.
    pub fn find(catalog: &Catalog, table: &str, index: &str) -> Result<Subject, Status> {
        let system = SystemTable::RESIZABLE.into_iter().find(|system| system.name() == table);
        let found = catalog.table(table).or_else(|| catalog.system_table(system?));
        let found = found.ok_or_else(|| Status::not_found(format!("table {table} does not exist")))?;
        let table_key = vec![found.key.hash.clone()];
        if index.is_empty() {
            return Ok(Subject { id: found.id, name: format!("table {table}"), partition_key: table_key });
        }
        let Some(global) = found.global_indexes.iter().find(|global| global.name == index) else {
            return Err(Status::not_found(match found.local_index(index) {
                Some(_) => format!("{index} is a local index, which is stored in the table's partitions: omit --index"),
                None => format!("table {table} has no global index {index}"),
            }));
        };
        // A vector index without a partition key is partitioned by the table's.
        let partition_key = if global.hash.is_empty() { table_key } else { global.hash.clone() };
        Ok(Subject { id: global.id, name: format!("index {table}/{index}"), partition_key })
    }

    /// Returns the partitions in key order, without the retired ones.
    pub fn partitions(&self, catalog: &Catalog) -> Result<Vec<Arc<PartitionDescription>>, Status> {
        let partitions: Vec<_> = catalog.routing().partitions(self.id).cloned().collect();
        if partitions.is_empty() || catalog.owning_table(self.id).is_none() {
            return Err(Status::not_found(format!("{} has been deleted", self.name)));
        }
        Ok(partitions)
    }

    fn token(&self, values: &[String]) -> Result<Token, Status> {
        if values.len() != self.partition_key.len() {
            let names: Vec<&str> = self.partition_key.iter().map(|attribute| attribute.name.as_str()).collect();
            return Err(Status::invalid_argument(format!(
                "pass --key once for each partition key attribute of {}: {}",
                self.name,
                names.join(", ")
            )));
        }
        let parts = self.partition_key.iter().zip(values).map(|(attribute, value)| key_part(attribute, value));
        Ok(Token::of_all(&parts.collect::<Result<Vec<_>, _>>()?))
    }

    /// Returns the position of a partition among `partitions`.
    fn position(&self, partitions: &[Arc<PartitionDescription>], id: PartitionId) -> Result<usize, Status> {
        partitions.iter().position(|partition| partition.id == id).ok_or_else(|| {
            Status::not_found(format!(
                "{} has no partition {id}, or it was split or merged: `stator status --partitions` lists them",
                self.name
            ))
        })
    }
}

fn key_part(attribute: &KeyAttribute, text: &str) -> Result<KeyPart, Status> {
    let (part, expected) = match attribute.key_type {
        KeyType::String => (Some(KeyPart::String(text.to_owned())), "a non-empty string"),
        KeyType::Number => (Number::parse(text).ok().map(KeyPart::Number), "a number"),
        KeyType::Binary => (STANDARD.decode(text).ok().map(|bytes| KeyPart::Binary(bytes.into())), "in Base64"),
    };
    part.filter(|part| !part.is_empty())
        .ok_or_else(|| Status::invalid_argument(format!("the value of the key {} must be {expected}", attribute.name)))
}

/// The result that the operator has requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Goal {
    Split(PartitionId),
    SplitOwnerOf(Token),
    /// At least this many partitions.
    SplitTo(usize),
    /// A merge of this partition with the next one, or of the last partition with the previous one.
    Merge(PartitionId),
    /// At most this many partitions.
    MergeTo(usize),
}

impl Goal {
    pub fn split(catalog: &Catalog, subject: &Subject, selection: Option<split::Selection>) -> Result<Goal, Status> {
        Ok(match selection {
            None => Goal::SplitTo(subject.partitions(catalog)?.len() + 1),
            Some(split::Selection::Partition(id)) => Goal::Split(PartitionId(id)),
            Some(split::Selection::Key(key)) => Goal::SplitOwnerOf(subject.token(&key.values)?),
            Some(split::Selection::Count(count)) => Goal::SplitTo(checked_count(count)?),
        })
    }

    /// `follows_capacity` is whether tables are split until they have the partitions that their capacity needs.
    pub fn merge(
        catalog: &Catalog,
        subject: &Subject,
        selection: Option<merge::Selection>,
        follows_capacity: bool,
    ) -> Result<Goal, Status> {
        let present = subject.partitions(catalog)?.len();
        let (goal, remaining) = match selection {
            Some(merge::Selection::Count(count)) => checked_count(count).map(|count| (Goal::MergeTo(count), count))?,
            _ if present == 1 => {
                return Err(Status::failed_precondition(format!("{} has only one partition", subject.name)));
            }
            Some(merge::Selection::Partition(id)) => (Goal::Merge(PartitionId(id)), present - 1),
            None => (Goal::MergeTo(present - 1), present - 1),
        };
        // Below this number, the resize controller would split each merged partition again.
        let needed = Resizes(catalog).minimums().find(|(id, _)| *id == subject.id).map_or(1, |(_, needed)| needed);
        if follows_capacity && remaining < present && (remaining as u64) < needed {
            return Err(Status::failed_precondition(format!(
                "the capacity or warm throughput of {} needs {needed} partitions, so it cannot merge below that",
                subject.name
            )));
        }
        Ok(goal)
    }

    /// Returns whether one split or merge reaches the goal.
    pub fn is_single(self) -> bool {
        !matches!(self, Goal::SplitTo(_) | Goal::MergeTo(_))
    }

    /// Returns the partition to split next or the two partitions to merge next, or none if the goal is reached.
    pub fn sources(self, catalog: &Catalog, subject: &Subject) -> Result<Vec<Arc<PartitionDescription>>, Status> {
        let all = subject.partitions(catalog)?;
        let width =
            |run: &[Arc<PartitionDescription>]| run[run.len() - 1].span.last.token().0 - run[0].span.first.token().0;
        let sources = match self {
            Goal::Split(id) => all.chunks(1).nth(subject.position(&all, id)?),
            Goal::SplitOwnerOf(token) => all.chunks(1).find(|run| run[0].span.contains(token.start())),
            Goal::SplitTo(count) => all.chunks(1).min_by_key(|run| Reverse(width(run))).filter(|_| all.len() < count),
            Goal::Merge(id) => all.windows(2).take(subject.position(&all, id)? + 1).next_back(),
            Goal::MergeTo(count) => all.windows(2).min_by_key(|run| width(run)).filter(|_| all.len() > count),
        };
        Ok(sources.unwrap_or_default().to_vec())
    }
}

fn checked_count(count: u64) -> Result<usize, Status> {
    usize::try_from(count).ok().filter(|_| (1..=TABLE_PARTITIONS_MAX).contains(&count)).ok_or_else(|| {
        Status::invalid_argument(format!("the number of partitions must be from 1 to {TABLE_PARTITIONS_MAX}"))
    })
}

/// Returns a proposal that moves one replica of `moved` to a node of `fixed`, or `None` if no such move is left. Moving
/// one replica at a time keeps a majority of the voters unchanged.
pub(super) fn move_towards(
    catalog: &Catalog,
    moved: &PartitionDescription,
    fixed: &PartitionDescription,
) -> Option<MembershipProposal> {
    let only_in = |one: &PartitionDescription, other: &PartitionDescription| -> Vec<Member> {
        one.members
            .iter()
            .copied()
            .filter(|member| other.members.iter().all(|known| known.node != member.node))
            .collect()
    };
    let to = only_in(fixed, moved).first()?.node;
    let proposals = only_in(moved, fixed).into_iter().map(|from| {
        let keep = moved.members.iter().copied().filter(|member| *member != from).collect();
        MembershipProposal { partition: moved.id, epoch: moved.epoch, keep, add: vec![(to, from.role)] }
    });
    // Prefer a move that keeps the zone rule. The catalog explains its refusal of any other.
    let zones = Zones::of(catalog);
    proposals.min_by_key(|proposal| zones.check(moved, proposal).is_err())
}
