//! All that a partition can be asked, as one list. What a command reads, costs, does and is answered stands with its type, in the folder of
//! its feature.

use crate::{
    admission::{AdmittedRead, CheckCapacity},
    archive::{Cut, Fill, KeepChains, MoveChain, ReadChanges, ReadCopy, Seal, ShowArchive},
    caches::Load,
    change_log::TrimGaps,
    description::{Close, RaiseMark, ShowLatestBirth},
    evaluate::Reading,
    evaluate::{Outcome, Turn},
    expiry::{Expire, IndexExpiries, ReadUnindexed, ShowExpiries},
    global_indexes::{Delivery, MoveFeed, ReadFeed, ShowFeeds},
    insights::AskedKey,
    items::{Count, Delete, Get, Page, Put, UpdateItem},
    regions::{
        self, DropTombstones, FenceWrites, Merge, MoveRegionFeed, ReadOldTombstones, ReadRegionFeed, ReleaseLog,
        Replicate, ShowRegionFeeds, Watermark,
        anti_entropy::{DropVerifiedTombstones, RaiseFloor, ReadDigest, ReadVersions, Repair},
    },
    reply::{Refusal, Reply},
    rows::{ReadError, ReadRows},
    state::{PartitionState, ReadState},
    streams::{FindRecord, KeepStreams, ReadShard, ShowShards},
    transactions::{
        Decide, Finish, Forget, ForgetRequests, Prepare, ShowDecision, TransactGet, TransactOne, TransactionWrite,
    },
    triggers::{BeginTrigger, ShowTrigger, TriggerChange},
    vectors::Search,
};
use serde::{Deserialize, Serialize};
use stator_catalog::{CapacityKind, TableDescription};
use stator_expression::{Condition, Projection, Update};

/// Names a command, however often it is sent: a repeat has the effect and the reply of the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct CommandId(pub u128);

/// A command with the type of its answer.
pub trait Ask: Into<Command> {
    type Answer;

    /// The answer; `None`: the reply is that of another command.
    fn answer(reply: Reply) -> Option<Self::Answer>;

    /// What came of asking it.
    fn answered(outcome: Result<Reply, Refusal>) -> Result<Self::Answer, Refusal> {
        let another = || Refusal::Unavailable("it answered another question".to_owned());
        Self::answer(outcome?).ok_or_else(another)
    }
}

/// Says what a command is answered: a variant of [`Reply`], or any reply where it may be one of several.
macro_rules! answered {
    ($command:ty, $variant:ident($answer:ty)) => {
        impl $crate::Ask for $command {
            type Answer = $answer;

            fn answer(reply: $crate::Reply) -> Option<$answer> {
                if let $crate::Reply::$variant(answer) = reply { Some(answer) } else { None }
            }
        }
    };
    ($command:ty, Done) => {
        impl $crate::Ask for $command {
            type Answer = ();

            fn answer(reply: $crate::Reply) -> Option<()> {
                (reply == $crate::Reply::Done).then_some(())
            }
        }
    };
    ($command:ty, any) => {
        impl $crate::Ask for $command {
            type Answer = $crate::Reply;

            fn answer(reply: $crate::Reply) -> Option<$crate::Reply> {
                Some(reply)
            }
        }
    };
}
pub(crate) use answered;

/// A command that may change something: it bears an id, passes through the log, and only the leader takes it.
pub(crate) trait Write {
    /// Whether it is a client's write of items, of which a repeat must not have another effect. What the cluster's own commands set only
    /// rises, so they may come again.
    const IS_CLIENTS: bool = false;

    /// The rows of the family `Items` that its evaluation under that description asks for, so that they can be read ahead of its turn.
    fn rows_needed(&self, _table: &TableDescription) -> Vec<Vec<u8>> {
        Vec::new()
    }

    /// The keys that it is for, as Contributor Insights counts them.
    fn keys(&self) -> Vec<AskedKey> {
        Vec::new()
    }

    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError>;
}

/// What a read is answered, unless rows cannot be read.
pub type Answer = Result<Result<Reply, Refusal>, ReadError>;

/// A command that changes nothing.
pub(crate) trait Read {
    /// Whether only the leader may answer it.
    const IS_LEADERS: bool = true;

    fn keys(&self) -> Vec<AskedKey> {
        Vec::new()
    }

    /// Whether it consumes read capacity.
    fn is_metered(&self) -> bool {
        false
    }

    /// Takes from the state what a strong read must not miss, though it is in no row yet.
    fn prepare(&self, _state: &PartitionState, _read: &mut ReadState) {}

    /// Answers from rows and state of the same moment.
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer;
}

/// Takes the first of two, by the kind of a command.
macro_rules! by_kind {
    (write, $of_write:expr, $of_read:expr) => {
        $of_write
    };
    (read, $of_write:expr, $of_read:expr) => {
        $of_read
    };
}

macro_rules! commands {
    ($($(#[$doc:meta])* $kind:ident $name:ident($command:ty as $held:ty),)+) => {
        /// What a partition is asked for. Everything in a command was validated by `api`; the partition checks what only it can know:
        /// conditions, sizes after an update, index keys, its token range.
        #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
        pub enum Command {
            $($(#[$doc])* $name($held),)+
        }

        $(impl From<$command> for Command {
            fn from(command: $command) -> Command {
                Command::$name(command.into())
            }
        })+

        impl Command {
            /// Whether the command may change something, and so bears an id and passes through the log.
            pub fn is_write(&self) -> bool {
                match self {
                    $(Command::$name(_) => by_kind!($kind, true, false),)+
                }
            }

            /// Whether only a leader may answer it.
            pub fn must_be_strong(&self) -> bool {
                match self {
                    $(Command::$name(_) => by_kind!($kind, true, <$command as Read>::IS_LEADERS),)+
                }
            }

            /// Whether a repeat of it must not have another effect.
            pub(crate) fn is_clients_write(&self) -> bool {
                match self {
                    $(Command::$name(_) => by_kind!($kind, <$command as Write>::IS_CLIENTS, false),)+
                }
            }

            /// Which of the two capacities it consumes; `None`: no client asked for it, or another command of the same request
            /// consumes what it costs.
            pub fn capacity_kind(&self) -> Option<CapacityKind> {
                match self {
                    $(Command::$name(_command) => by_kind!(
                        $kind,
                        <$command as Write>::IS_CLIENTS.then_some(CapacityKind::Write),
                        <$command as Read>::is_metered(_command).then_some(CapacityKind::Read)
                    ),)+
                }
            }

            /// The keys that it is for in the table or index whose partition it goes to. None: it asks for no particular key.
            pub(crate) fn keys(&self) -> Vec<AskedKey> {
                match self {
                    $(Command::$name(command) => command.keys(),)+
                }
            }

            /// Row keys of the family `Items` that its evaluation will look at, so that they can be read ahead of its turn. For a read
            /// none: it is not evaluated. For a `Finish` none: its intents say which.
            ///
            /// Guarantees: evaluation under the same description asks for no other row.
            pub fn rows_needed(&self, state: &PartitionState) -> Vec<Vec<u8>> {
                let Some(table) = state.description() else { return Vec::new() };
                let rows = match self {
                    $(Command::$name(_command) => by_kind!($kind, _command.rows_needed(table), Vec::new()),)+
                };
                regions::with_tombstones(rows, state)
            }

            pub(crate) fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
                match self {
                    $(Command::$name(_command) => by_kind!(
                        $kind,
                        _command.evaluate(turn, reading),
                        Ok(turn.refused(Refusal::Invalid("a read is not evaluated".to_owned())))
                    ),)+
                }
            }

            pub(crate) fn prepare_read(&self, _state: &PartitionState, _read: &mut ReadState) {
                match self {
                    $(Command::$name(_command) => by_kind!($kind, (), _command.prepare(_state, _read)),)+
                }
            }

            /// Answers a command that changes nothing. State and rows are of the same moment.
            pub fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
                match self {
                    $(Command::$name(_command) => by_kind!(
                        $kind,
                        Ok(Err(Refusal::Invalid("a write is not a read".to_owned()))),
                        _command.read(state, rows)
                    ),)+
                }
            }
        }
    };
}

// Sent from node to node by their places in this list: a new one goes to its end.
commands! {
    write Put(Put as Put),
    write Update(UpdateItem as UpdateItem),
    write Delete(Delete as Delete),
    read Get(Get as Get),
    read Page(Page as Page),
    read Count(Count as Count),
    #[serde(with = "stator_format::versioned")]
    write Describe(TableDescription as Box<TableDescription>),
    write Close(Close as Close),
    write RaiseMark(RaiseMark as RaiseMark),
    write TransactOne(TransactOne as Box<TransactOne>),
    write Prepare(Prepare as Box<Prepare>),
    write Decide(Decide as Box<Decide>),
    write Finish(Finish as Finish),
    write Forget(Forget as Forget),
    write ForgetRequests(ForgetRequests as ForgetRequests),
    read ShowDecision(ShowDecision as ShowDecision),
    read TransactGet(TransactGet as Box<TransactGet>),
    write Deliver(Delivery as Box<Delivery>),
    read ReadFeed(ReadFeed as ReadFeed),
    write MoveFeed(MoveFeed as MoveFeed),
    read ShowFeeds(ShowFeeds as ShowFeeds),
    read Search(Search as Box<Search>),
    read ShowShards(ShowShards as ShowShards),
    read FindRecord(FindRecord as FindRecord),
    read ReadShard(ReadShard as Box<ReadShard>),
    write KeepStreams(KeepStreams as KeepStreams),
    write BeginTrigger(BeginTrigger as BeginTrigger),
    write ChangeTrigger(TriggerChange as TriggerChange),
    read ShowTrigger(ShowTrigger as ShowTrigger),
    write Expire(Expire as Box<Expire>),
    read ReadUnindexed(ReadUnindexed as ReadUnindexed),
    write IndexExpiries(IndexExpiries as Box<IndexExpiries>),
    read ShowExpiries(ShowExpiries as ShowExpiries),
    write Replicate(Replicate as Replicate),
    write Merge(Merge as Merge),
    read ReadRegionFeed(ReadRegionFeed as ReadRegionFeed),
    write MoveRegionFeed(MoveRegionFeed as MoveRegionFeed),
    write ReleaseLog(ReleaseLog as ReleaseLog),
    read ShowRegionFeeds(ShowRegionFeeds as ShowRegionFeeds),
    write Watermark(Watermark as Watermark),
    read ReadOldTombstones(ReadOldTombstones as ReadOldTombstones),
    write DropTombstones(DropTombstones as DropTombstones),
    read Load(Load as Box<Load>),
    read ShowLatestBirth(ShowLatestBirth as ShowLatestBirth),
    write KeepChains(KeepChains as KeepChains),
    write Cut(Cut as Cut),
    read ReadCopy(ReadCopy as ReadCopy),
    read ReadChanges(ReadChanges as ReadChanges),
    write MoveChain(MoveChain as Box<MoveChain>),
    read ShowArchive(ShowArchive as ShowArchive),
    write Fill(Fill as Fill),
    write Seal(Seal as Seal),
    write RaiseFloor(RaiseFloor as RaiseFloor),
    read ReadDigest(ReadDigest as Box<ReadDigest>),
    read ReadVersions(ReadVersions as ReadVersions),
    write Repair(Repair as Repair),
    write DropVerifiedTombstones(DropVerifiedTombstones as DropVerifiedTombstones),
    write FenceWrites(FenceWrites as FenceWrites),
    write TrimGaps(TrimGaps as TrimGaps),
    read CheckCapacity(CheckCapacity as CheckCapacity),
    read AdmittedRead(AdmittedRead as Box<AdmittedRead>),
}

impl Command {
    /// Whether it may be a request of the client that was carried out before, and is answered as such.
    pub fn has_request_token(&self) -> bool {
        match self {
            Command::TransactOne(one) => one.request.is_some(),
            Command::Prepare(prepare) => prepare.request.is_some(),
            _ => false,
        }
    }

    /// Whether it brings new data, of a client or of another region. Deletes do not, nor what follows from writes that were taken.
    pub fn adds_data(&self) -> bool {
        let adds = |write: &TransactionWrite| matches!(write, TransactionWrite::Put(_) | TransactionWrite::Update(_));
        match self {
            Command::Put(_) | Command::Update(_) | Command::Merge(_) | Command::Fill(_) => true,
            Command::Repair(_) => true,
            Command::TransactOne(one) => one.writes.iter().any(adds),
            Command::Prepare(prepare) => prepare.writes.iter().any(adds),
            _ => false,
        }
    }

    /// The approximate bytes of memory that the command's expressions hold, which can be many times their encoding.
    pub fn expression_bytes(&self) -> usize {
        let condition = |condition: &Option<Condition>| condition.as_ref().map_or(0, Condition::memory_bytes);
        let projection = |projection: &Option<Projection>| projection.as_ref().map_or(0, Projection::memory_bytes);
        let of_page = |page: &Page| condition(&page.filter) + projection(&page.projection);
        let of_gets = |read: &TransactGet| read.gets.iter().map(|get| projection(&get.projection)).sum::<usize>();
        match self {
            Command::Put(put) => condition(&put.options.condition),
            Command::Update(item) => {
                condition(&item.options.condition) + item.update.as_ref().map_or(0, Update::memory_bytes)
            }
            Command::Delete(delete) => condition(&delete.options.condition),
            Command::Get(get) => projection(&get.projection),
            Command::Page(page) => of_page(page),
            Command::Search(search) => projection(&search.projection),
            Command::TransactGet(read) => of_gets(read),
            Command::TransactOne(one) => one.writes.iter().map(TransactionWrite::expression_bytes).sum(),
            Command::Prepare(prepare) => prepare.writes.iter().map(TransactionWrite::expression_bytes).sum(),
            Command::Load(load) => match &**load {
                Load::Item(get) => projection(&get.projection),
                Load::Page(page) => of_page(page),
            },
            Command::AdmittedRead(read) => match &**read {
                AdmittedRead::Page { page, .. } => of_page(page),
                AdmittedRead::TransactGet(read) => of_gets(read),
            },
            _ => 0,
        }
    }

    /// Whether it brings a begun transaction to its end: there is always room for those.
    pub fn ends_transaction(&self) -> bool {
        matches!(self, Command::Decide(_) | Command::Finish(_) | Command::Forget(_))
    }
}

#[cfg(test)]
mod tests;
