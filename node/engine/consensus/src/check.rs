//! Offline consistency check of a replica's stored Raft log. The replica must not be running.

use crate::{
    LogPosition,
    adapter::{Payload, Proposal},
    encoding::{PurgeMark, VoteRecord, decode_entry},
};
use bytes::Bytes;
use stator_environment::{DiskError, RaftLog};
use stator_format::decode;
use stator_item::ReplicaId;

const READ_BYTES_MAX: usize = 4 << 20;
const FINDINGS_MAX: usize = 20;

/// Result of checking a Raft log: its index range and the problems found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CheckedLog {
    /// First and last index of the stored entries.
    pub entries: Option<(u64, u64)>,
    pub findings: Vec<String>,
}

/// Reads a replica's whole log and reports the problems in it. `applied` is the state machine's applied position, if
/// known. The `payload` callback validates one proposed payload and returns a description of the problem, if any.
pub fn check_log(
    log: &dyn RaftLog,
    replica: ReplicaId,
    applied: Option<LogPosition>,
    payload: &dyn Fn(&Bytes) -> Option<String>,
) -> Result<CheckedLog, DiskError> {
    let state = log.state(replica);
    let mut checked = CheckedLog::default();
    let vote: Option<Result<VoteRecord, _>> = state.vote.as_deref().map(decode);
    let voted_term = match vote {
        Some(Ok(vote)) => Some(vote.term),
        Some(Err(error)) => {
            checked.findings.push(error.to_string());
            None
        }
        None => None,
    };
    let mut before = LogPosition::default();
    if let Some((index, mark)) = &state.purged {
        before.index = *index;
        match decode::<PurgeMark>(mark) {
            Ok(PurgeMark::Applied(position)) => {
                before = position;
                if applied.is_some_and(|applied| applied.index < position.index) {
                    checked.findings.push(format!(
                        "entries up to index {} were purged, but not all of them were applied",
                        position.index
                    ));
                }
            }
            // The replica is waiting for a snapshot, so there is nothing more to check.
            Ok(PurgeMark::Installing(_)) => return Ok(checked),
            Err(error) => checked.findings.push(error.to_string()),
        }
    }
    let Some(last) = state.last.filter(|last| *last > before.index) else { return Ok(checked) };
    // A log that was never purged starts at index 0 or 1, depending on how the group was initialized.
    let mut next = if state.purged.is_some() { before.index + 1 } else { 0 };
    let mut first = None;
    while next <= last && checked.findings.len() < FINDINGS_MAX {
        let entries = log.read(replica, next, last + 1, READ_BYTES_MAX)?;
        if entries.is_empty() && next == 0 {
            next = 1;
            continue;
        }
        if entries.is_empty() {
            checked.findings.push(format!("entry {next} is missing, although the log ends at index {last}"));
            break;
        }
        for (index, bytes) in entries {
            first.get_or_insert(index);
            check_entry((index, &bytes), &mut next, &mut before, payload, &mut checked.findings);
        }
    }
    checked.entries = first.map(|first| (first, last));
    if voted_term.is_none_or(|term| term < before.term) {
        checked.findings.push(format!(
            "the last entry has term {}, but the stored vote is missing or has an earlier term",
            before.term
        ));
    }
    Ok(checked)
}

fn check_entry(
    (index, bytes): (u64, &Bytes),
    next: &mut u64,
    before: &mut LogPosition,
    payload: &dyn Fn(&Bytes) -> Option<String>,
    findings: &mut Vec<String>,
) {
    if index != *next {
        findings.push(format!("found entry {index} where entry {next} was expected"));
    }
    *next = index + 1;
    match decode_entry(index, bytes) {
        Ok(entry) => {
            let term = entry.log_id.leader_id.term;
            if term < before.term {
                findings.push(format!(
                    "entry {index} has term {term}, which is lower than the previous entry's term {}",
                    before.term
                ));
            }
            *before = LogPosition { term, index };
            if let Payload::Normal(Proposal(Some(proposed))) = &entry.payload
                && let Some(finding) = payload(proposed)
            {
                findings.push(format!("entry {index}: {finding}"));
            }
        }
        Err(error) => findings.push(format!("entry {index}: {error}")),
    }
}
