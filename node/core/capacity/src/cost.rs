//! Calculates the capacity units that commands consume, by DynamoDB's rules.
//!
//! Source: Amazon DynamoDB Developer Guide, "DynamoDB read and write operations", "Local secondary indexes", "Global
//! secondary indexes", "Amazon DynamoDB Transactions: How it works".

use bytes::Bytes;
use stator_commands::{
    Command, Refusal, Reply,
    admission::AdmittedRead,
    capacity::Units,
    items::{PageRange, PageReply, WriteReply},
    transactions::TransactGetResult,
};
use stator_item::{TableId, size};

/// The capacity that a command consumed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cost {
    /// Capacity consumed from the table or global index whose partition executed the command. Local indexes consume
    /// their table's capacity.
    pub own: Units,
    /// Capacity for the global index entries that the write will change.
    pub entries: Vec<EntryCost>,
}

/// The write capacity that one entry write consumes from a global index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EntryCost {
    /// The global index that is charged.
    pub index: TableId,
    /// The index entry's row key. Empty if the write was executed earlier, or by a shared table.
    pub row_key: Bytes,
    /// The write capacity units consumed.
    pub units: Units,
}

impl Cost {
    /// Returns the capacity that a client's command consumed, given its outcome. A failed condition is charged as a
    /// write of the old item if that item is returned, and otherwise as the smallest possible write. A cancelled
    /// transaction is charged for each of its writes. Other refused commands cost nothing.
    pub fn of(command: &Command, outcome: &Result<Reply, Refusal>, is_strong: bool) -> Cost {
        // The read cache fetches data with strong consistency, but charge only for the eventually consistent read that
        // its client requested.
        let (outcome, is_strong) = match outcome {
            Ok(Reply::Loaded(loaded)) => (Ok(&loaded.reply), false),
            outcome => (outcome.as_ref(), is_strong),
        };
        let read = |bytes: u64| if is_strong { Units::of_strong_read(bytes) } else { Units::of_eventual_read(bytes) };
        let mut cost = match outcome {
            Ok(Reply::Written(written)) => Cost::of_writes(std::slice::from_ref(written)),
            Ok(Reply::Transacted(transacted)) => Cost::of_writes(&transacted.written),
            Ok(Reply::Prepared(prepared)) => Cost::of_writes(&prepared.written),
            Ok(Reply::Get(reply)) => Cost::of_own(read(reply.read_bytes)),
            Ok(Reply::Intended(intended)) => Cost::of_own(read(intended.old.read_bytes.max(intended.new.read_bytes))),
            Ok(Reply::Page(page)) => Cost::of_own(of_page(command, page, read)),
            Ok(Reply::TransactGet(results)) => {
                let of_item = |result: &Option<TransactGetResult>| {
                    Units::of_transaction_read(result.as_ref().map_or(0, |result| result.reply.read_bytes))
                };
                Cost::of_own(results.iter().map(of_item).sum())
            }
            Err(Refusal::ConditionFailed { old_item }) => {
                let bytes = old_item.as_ref().and_then(|item| size::item_size_encoded(item).ok()).unwrap_or(0);
                Cost::of_own(Units::of_write(bytes as u64, 0))
            }
            Err(Refusal::Cancelled(reasons)) => Cost::of_own(Units::whole(reasons.len() as u64)),
            Ok(_) if let Command::UseCapacity(usage) = command => {
                let entry =
                    |&(index, halves)| EntryCost { index, row_key: Bytes::new(), units: Units::of_halves(halves) };
                let own = Units::of_halves(usage.half_units.unwrap_or(0));
                Cost { own, entries: usage.indexes.iter().map(entry).collect() }
            }
            Ok(_) | Err(_) => Cost::default(),
        };
        // A transaction pays twice for each item, to prepare and to write it, but only once for index entries.
        if matches!(command, Command::TransactOne(_) | Command::Prepare(_)) {
            cost.own += match outcome {
                Ok(Reply::Transacted(transacted)) => transacted.written.iter().map(of_item_write).sum(),
                Ok(Reply::Prepared(prepared)) => prepared.written.iter().map(of_item_write).sum(),
                Ok(_) | Err(_) => cost.own,
            };
        }
        cost
    }

    fn of_own(own: Units) -> Cost {
        Cost { own, entries: Vec::new() }
    }

    fn of_writes(written: &[WriteReply]) -> Cost {
        let mut cost = Cost::default();
        for written in written {
            cost.own += of_item_write(written);
            cost.own += written.index_bytes.iter().map(|(_, old, new)| Units::of_write(*old, *new)).sum();
            cost.entries.extend(written.global_writes.iter().map(|write| EntryCost {
                index: write.index,
                row_key: write.row_key.clone(),
                units: Units::of_write(write.old_bytes, write.new_bytes),
            }));
        }
        cost
    }
}

fn of_item_write(written: &WriteReply) -> Units {
    Units::of_write(written.old_bytes, written.new_bytes)
}

fn of_page(command: &Command, page: &PageReply, read: impl Fn(u64) -> Units) -> Units {
    let mut units = read(page.read_bytes);
    // Only a Scan, or a Query in a further partition, continues an earlier read.
    // Each key range of a SELECT is rounded up on its own.
    if let Command::AdmittedRead(admitted) = command
        && let AdmittedRead::Page { page: ref request, paid_bytes } = **admitted
        && (matches!(request.range, PageRange::Span(_)) || request.from.is_some())
    {
        let whole_request = read(paid_bytes.saturating_add(page.read_bytes));
        units = Units::of_halves(whole_request.halves() - read(paid_bytes).halves());
    }
    units += page.fetched_bytes.iter().map(|bytes| read(*bytes)).sum();
    units
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_commands::{
        EntryNumber,
        caches::LoadReply,
        items::{Delete, GetReply, GlobalWrite, ItemsAs, Page, PageRange, WriteOptions},
        transactions::{
            IntentRead, ItemLocation, ItemVersion, Prepare, PrepareResult, TransactOne, TransactOneResult,
            TransactionId,
        },
    };
    use stator_item::{IndexNumber, Item, Key, KeyPart, Timestamp, Token, Value, row};

    fn delete() -> Command {
        let key = Key { hash: KeyPart::String("a".into()), range: None };
        Command::Delete(Delete { key, options: WriteOptions::default() })
    }

    #[test]
    fn write_consumes_capacity_of_table_and_indexes() {
        let write = |index, old_bytes, new_bytes| GlobalWrite { index, old_bytes, new_bytes, row_key: Bytes::new() };
        let written = WriteReply {
            old_bytes: 10,
            new_bytes: 3_000,
            index_bytes: vec![(IndexNumber(1), 10, 0), (IndexNumber(1), 0, 1_500)],
            global_writes: vec![write(TableId(7), 0, 2_000), write(TableId(8), 5, 0), write(TableId(7), 9, 0)],
            ..WriteReply::default()
        };
        let cost = Cost::of(&delete(), &Ok(Reply::Written(written.clone())), true);
        let of_entries = |cost: &Cost| {
            let units = cost.entries.iter().map(|entry| (entry.index.0, entry.units.halves() / 2));
            units.collect::<Vec<_>>()
        };
        assert_eq!((cost.own, of_entries(&cost)), (Units::whole(6), vec![(7, 2), (8, 1), (7, 1)]));
        let one = Command::TransactOne(Box::new(TransactOne { writes: Vec::new(), request: None, others: None }));
        let transacted = TransactOneResult { timestamp: Timestamp::MIN, written: vec![written] };
        let cost = Cost::of(&one, &Ok(Reply::Transacted(transacted)), true);
        assert_eq!((cost.own, of_entries(&cost)), (Units::whole(9), vec![(7, 2), (8, 1), (7, 1)]));
    }

    #[test]
    fn failed_conditions_and_empty_reads_consume_capacity_but_overload_errors_do_not() {
        let own = |outcome| Cost::of(&delete(), &outcome, true).own;
        assert_eq!(own(Err(Refusal::ConditionFailed { old_item: None })), Units::whole(1));
        assert_eq!(own(Err(Refusal::Overloaded)), Units::ZERO);
        assert_eq!(own(Err(Refusal::Cancelled(vec![None, None]))), Units::whole(2));
        assert_eq!(own(Ok(Reply::Get(GetReply::default()))), Units::whole(1));
    }

    const HOME: ItemLocation = ItemLocation { table: TableId(1), position: Token::MIN.start() };

    #[test]
    fn failed_condition_is_charged_by_size_of_returned_item() {
        let item = Item::from([("x".to_owned(), Value::String("y".repeat(2_048)))]);
        let old_item = Some(row::item_encoding(&item).into());
        assert_eq!(Cost::of(&delete(), &Err(Refusal::ConditionFailed { old_item }), true).own, Units::whole(3));
    }

    #[test]
    fn transaction_prepare_is_charged_double_for_each_item_and_once_for_each_index_entry() {
        let (transaction, index, row_key) = (TransactionId::default(), TableId(7), Bytes::from_static(b"entry"));
        let prepare = Prepare { transaction, home: HOME, writes: Vec::new(), request: None }.into();
        let global_writes = vec![GlobalWrite { index, row_key: row_key.clone(), old_bytes: 1_025, new_bytes: 1 }];
        let index_bytes = vec![(IndexNumber(1), 1_025, 1)];
        let written = WriteReply { old_bytes: 2_049, index_bytes, global_writes, ..WriteReply::default() };
        let prepared = Ok(Reply::Prepared(PrepareResult { timestamp: Timestamp::MIN, written: vec![written; 2] }));
        let entries = vec![EntryCost { index, row_key, units: Units::whole(2) }; 2];
        assert_eq!(Cost::of(&prepare, &prepared, true), Cost { own: Units::whole(16), entries });
        assert_eq!(Cost::of(&prepare, &Err(Refusal::Cancelled(vec![None; 3])), true).own, Units::whole(6));
    }

    #[test]
    fn admitted_page_costs_only_the_additional_units_of_a_scan_but_all_units_of_a_key_range() {
        let page = Page {
            index: IndexNumber::ITEMS,
            range: PageRange::Span(stator_catalog::KeySpan::ALL.into()),
            after: None,
            from: None,
            backward: false,
            items_max: None,
            bytes_max: u64::MAX,
            filter: None,
            projection: None,
            fetch_items: false,
            items_as: ItemsAs::Encoded,
        };
        let range = PageRange::Hash { hash: stator_item::KeyPart::String("a".into()), range: None };
        let of_key = Command::from(Page { range, ..page.clone() }).into_admitted_page(0);
        assert_eq!(Cost::of(&of_key, &Ok(Reply::Page(PageReply::default())), true).own, Units::whole(1));
        let page = Command::from(page);
        for (paid_bytes, read_bytes, units) in [(0, 0, 0), (0, 4_096, 0), (4_000, 97, 1), (4_097, 8_192, 2)] {
            let reply = Ok(Reply::Page(PageReply { read_bytes, ..PageReply::default() }));
            let cost = Cost::of(&page.clone().into_admitted_page(paid_bytes), &reply, true);
            assert_eq!(cost.own, Units::whole(units), "{paid_bytes} {read_bytes}");
        }
    }

    #[test]
    fn read_is_charged_for_the_bytes_it_read() {
        let get_reply = |units: u64| GetReply { item: None, read_bytes: units * 4_096 };
        let transaction = TransactionId::default();
        let intended = |old, new| Reply::Intended(Box::new(IntentRead { transaction, home: HOME, old, new }));
        let page = PageReply { read_bytes: 4_097, fetched_bytes: vec![1, 1, 4_097], ..PageReply::default() };
        let transact_result =
            Some(TransactGetResult { version: ItemVersion::Missing { last_delete: 0 }, reply: get_reply(3) });
        let loaded = LoadReply { entry: EntryNumber(1), reply: Reply::Get(get_reply(3)) };
        for (reply, eventual_halves, strong_halves) in [
            (Reply::Get(get_reply(3)), 3, 6),
            (intended(get_reply(3), get_reply(1)), 3, 6),
            (intended(get_reply(1), get_reply(3)), 3, 6),
            (Reply::Page(page), 6, 12),
            (Reply::TransactGet(vec![transact_result, None]), 16, 16),
            (Reply::Loaded(Box::new(loaded)), 3, 3),
        ] {
            let halves = |is_strong| Cost::of(&delete(), &Ok(reply.clone()), is_strong).own.halves();
            assert_eq!((halves(false), halves(true)), (eventual_halves, strong_halves), "{reply:?}");
        }
    }
}
