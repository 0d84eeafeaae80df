//! How chains begin and move, what is kept for them, and when they are waited for.

use super::*;
use crate::Close;

const FIRST: ChainId = ChainId(1);
const SECOND: ChainId = ChainId(2);

fn cursor(leader: &Leader, chain: ChainId) -> ChainCursor {
    ask(leader, ShowArchive).chains[&chain].clone()
}

fn logged(up_to: u64, settled_ms: u64, latest_ms: u64) -> LogProgress {
    LogProgress { up_to: SequenceNumber(up_to), settled_ms, latest_ms, segments: 0, bytes: 0 }
}

fn done(read_at: u64) -> CopyProgress {
    CopyProgress::Done { read_at: SequenceNumber(read_at) }
}

fn store(leader: &mut Leader, chain: ChainId, to: LogProgress) {
    let from = cursor(leader, chain).log;
    tell(leader, MoveChain::Log { chain, from, to });
}

/// Its three records are of the milliseconds 2,000, 3,000 and 4,000.
fn with_chains(chains: &[u64]) -> Leader {
    let mut leader = Leader::of(table(false, false));
    tell_all(&mut leader, [keep(2, chains)]);
    (2..=4).for_each(|a| write_at(&mut leader, a * 1_000, &format!("put a={a}")));
    leader
}

#[test]
fn a_chain_begins_behind_the_last_record_and_only_once() {
    let begun = |after| ChainCursor {
        after: SequenceNumber(after),
        log: logged(after, 0, 0),
        files: Vec::new(),
        copy: CopyProgress::UpTo(Bytes::new()),
    };
    let mut leader = with_chains(&[2]);
    tell_all(&mut leader, [keep(3, &[2, 3])]);
    assert_eq!(ask(&leader, ShowArchive).chains, [(SECOND, begun(0)), (ChainId(3), begun(3))].into());
    tell_all(&mut leader, [keep(3, &[]), keep(2, &[2]), keep(3, &[2, 3])]);
    assert_eq!(kept(&leader), [0; 0], "a late message does not make it forget what it has heard of");
}

#[test]
fn the_log_is_kept_for_the_slowest_chain_and_stored_as_far_as_the_fastest_is() {
    for (slow, fast) in [(FIRST, SECOND), (SECOND, FIRST)] {
        let mut leader = with_chains(&[1, 2]);
        let all_bytes = leader.replica.state.change_log_bytes();
        for (chain, up_to, first_kept, stored_ms) in
            [(fast, 2, 1, Some(3_999)), (slow, 1, 2, Some(3_999)), (fast, 3, 2, None), (slow, 2, 3, None)]
        {
            store(&mut leader, chain, logged(up_to, 0, 0));
            assert_eq!(leader.replica.state.changes(), Some((SequenceNumber(first_kept), SequenceNumber(3))));
            assert_eq!(ask(&leader, ShowArchive).stored_ms, stored_ms);
            assert_eq!(cursor(&leader, chain).unstored_bytes(&leader.replica.state), all_bytes / 3 * (3 - up_to));
        }
    }
}

#[test]
fn nothing_counts_as_stored_that_only_a_chain_without_its_copy_has() {
    let mut leader = with_chains(&[1, 2]);
    tell(&mut leader, MoveChain::Copy { chain: FIRST, files: 0, file: None, to: done(1) });
    store(&mut leader, FIRST, logged(1, 0, 0));
    store(&mut leader, SECOND, logged(3, 0, 0));
    assert_eq!(ask(&leader, ShowArchive).stored_ms, Some(2_999));
    tell(&mut leader, MoveChain::Copy { chain: SECOND, files: 0, file: None, to: done(3) });
    assert_eq!(ask(&leader, ShowArchive).stored_ms, None);
}

#[test]
fn a_copy_goes_on_only_from_where_it_stands() {
    let mut leader = with_chains(&[1, 2]);
    let other = cursor(&leader, FIRST);
    let file = |bytes| CopyFile { sha256: [7; 32], bytes };
    let up_to = |key| CopyProgress::UpTo(Bytes::from_static(key));
    for (files, bytes, to, then_files, then) in [
        (1, Some(9), up_to(b"z"), &[][..], up_to(b"")),
        (0, Some(1), up_to(b"a"), &[1], up_to(b"a")),
        (0, Some(9), up_to(b"z"), &[1], up_to(b"a")),
        (1, Some(2), up_to(b"b"), &[1, 2], up_to(b"b")),
        (2, None, done(3), &[1, 2], done(3)),
        (2, Some(9), done(2), &[1, 2], done(3)),
    ] {
        tell(&mut leader, MoveChain::Copy { chain: SECOND, files, file: bytes.map(file), to });
        let files = then_files.iter().copied().map(file).collect();
        assert_eq!(cursor(&leader, SECOND), ChainCursor { files, copy: then, ..other.clone() });
    }
    assert_eq!(cursor(&leader, FIRST), other);
}

#[test]
fn a_log_goes_on_only_from_where_it_stands() {
    let mut leader = with_chains(&[1]);
    let stands = LogProgress { segments: 4, bytes: 5, ..logged(1, 2, 3) };
    store(&mut leader, FIRST, stands);
    for from in [
        LogProgress { up_to: SequenceNumber(2), ..stands },
        LogProgress { settled_ms: 0, ..stands },
        LogProgress { segments: 3, ..stands },
    ] {
        tell(&mut leader, MoveChain::Log { chain: FIRST, from, to: logged(3, 9, 9) });
        assert_eq!(cursor(&leader, FIRST).log, stands, "{from:?}");
    }
}

#[test]
fn a_partition_stays_awake_until_every_chain_is_copied_stored_and_settled() {
    for (copy, log, cut_ms, copied_at, is_awake) in [
        (done(3), logged(3, 5_000, 5_000), 5_000, Some(3), false),
        (done(2), logged(3, 5_000, 4_000), 0, Some(2), false),
        (CopyProgress::UpTo(Bytes::new()), logged(3, 5_000, 5_000), 5_000, None, true),
        (done(3), logged(2, 5_000, 5_000), 5_000, None, true),
        (done(2), logged(2, 5_000, 5_000), 5_000, Some(2), true),
        (done(3), logged(3, 5_000, 5_001), 5_000, Some(3), true),
        (done(3), logged(3, 5_000, 5_000), 5_001, Some(3), true),
    ] {
        let mut leader = with_chains(&[1, 2]);
        for (chain, to, log) in [(FIRST, done(3), logged(3, 9_000, 0)), (SECOND, copy.clone(), log)] {
            tell(&mut leader, MoveChain::Copy { chain, files: 0, file: None, to });
            store(&mut leader, chain, log);
        }
        tell(&mut leader, Cut { at_ms: cut_ms });
        assert_eq!(cursor(&leader, SECOND).copied_at(), copied_at.map(SequenceNumber), "{copy:?} {log:?}");
        assert_eq!(leader.replica.state.owes_consumers(), is_awake, "{copy:?} {log:?} {cut_ms}");
    }
}

#[test]
fn cuts_only_rise_and_count_the_items() {
    let mut leader = Leader::of(table(true, false));
    write_all(&mut leader, ["put a=1 r=1 n=1", "put a=1 r=2"]);
    assert_eq!(tell(&mut leader, Cut { at_ms: 1_000 }), Moment { at_ms: 1_000, items: 2, bytes: 15 });
    assert_eq!(ask(&leader, ShowArchive).items, 2);
    assert_eq!(leader.replica.state.last_timestamp().wall_ms, 1_001, "the millisecond is over");
    tell_all(&mut leader, [Cut { at_ms: 3_000 }, Cut { at_ms: 2_000 }]);
    assert_eq!(leader.replica.state.archive().cut_ms, 3_000);
    assert!(changes_nothing(&mut leader, Cut { at_ms: 3_000 }));

    leader.now_ms = 5_000;
    leader.evaluate(&command("put a=2 r=1"));
    leader.now_ms = 6_000;
    assert_eq!(tell(&mut leader, Cut { at_ms: 3_001 }).at_ms, 5_000, "what is in flight has happened");
    assert_eq!((leader.replica.state.archive().cut_ms, leader.replica.state.last_timestamp().wall_ms), (3_001, 6_000));
}

#[test]
fn a_beginning_and_a_seal_count_while_they_are_in_flight() {
    let is_recorded = |leader: &mut Leader, line| leader.evaluate(&command(line)).effects.unwrap().change.is_some();
    let fill = Command::from(fill_of(["a=9"]));
    let mut leader = Leader::of(table(false, false));
    leader.evaluate(&keep(0, &[]));
    assert!(!is_recorded(&mut leader, "put a=1"));
    let entries = [Cut { at_ms: 1 }.into(), keep(1, &[1]), Seal.into(), keep(1, &[]), keep(2, &[2]), keep(2, &[])].map(
        |command| {
            leader.evaluate(&command);
            leader.propose().unwrap()
        },
    );
    leader.commit(&entries[0]);
    assert!(is_recorded(&mut leader, "put a=2"));
    leader.commit(&entries[1]);
    let late = leader.evaluate(&fill);
    assert_eq!((late.effects, late.based_on), (None, Some(entries[2].number)));
    leader.commit(&entries[2]);
    let late = leader.evaluate(&fill);
    assert_eq!((late.effects, late.based_on), (None, None));
    leader.commit(&entries[3]);
    assert!(is_recorded(&mut leader, "put a=3"), "the second chain is still in flight");
    leader.commit(&entries[4]);
    leader.commit(&entries[5]);
    assert!(!is_recorded(&mut leader, "put a=4"));
}

#[test]
fn chains_end_with_their_table() {
    let mut leader = with_chains(&[1]);
    tell(&mut leader, Close);
    assert_eq!((leader.replica.state.archive(), leader.replica.state.changes()), (&Archive::default(), None));
    assert_ends_with_table(keep(1, &[1]));
    assert_ends_with_table(Cut { at_ms: 1 });
    assert_ends_with_table(Seal);
    assert_needs_table(fill_of(["a=1"]));
    assert_needs_table(ShowArchive);
    assert_needs_table(ReadCopy { after: Bytes::new(), bytes_max: 1 });
    assert_needs_table(ReadChanges { after: SequenceNumber(0), bytes_max: 1 });
}

#[test]
fn halves_remember_all_but_the_chains() {
    let mut leader = with_chains(&[1]);
    tell_all(&mut leader, [Command::from(Seal), Cut { at_ms: 9 }.into()]);
    let halves = halves(&leader, Token(5)).map(|half| half.archive);
    tell_all(&mut leader, [keep(2, &[])]);
    assert_eq!(halves.each_ref(), [leader.replica.state.archive(); 2]);
}
