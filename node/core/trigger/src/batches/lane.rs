//! Records of items that share a lane, in order, and the batch that its first ones make.

use super::Now;
use crate::{discard::Condition, event::TakenRecord};
use bytes::Bytes;
use stator_partition::triggers::{Retry, Stretch};
use std::{collections::VecDeque, time::Duration};

/// The delay after the first failure, and the longest delay. Jitter takes up to half of it away.
const BACK_OFF_LEAST: Duration = Duration::from_millis(100);
const BACK_OFF_MOST: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Lane {
    pub queue: VecDeque<Queued>,
    pub work: Option<Work>,
}

pub(super) struct Queued {
    pub record: TakenRecord,
    /// When it came.
    pub since: Duration,
}

pub(super) struct Work {
    pub job: Job,
    pub phase: Phase,
    /// Times that it came to nothing, in a row.
    pub stumbles: u32,
}

pub(super) enum Job {
    /// The queue's first records, in pieces, the last of which has the first records. Not empty but while it changes.
    Records(Vec<Piece>),
    WindowEnd(WindowEnd),
}

/// Records that are brought together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Piece {
    /// At least 1.
    pub count: usize,
    /// Calls that failed.
    pub attempts: u32,
    /// The last of them failed as a whole.
    pub is_function_error: bool,
    /// They are brought to the function no more.
    pub given_up: Option<Condition>,
    /// `attempts` comes from an earlier session, whose function, filters or lanes may have been different. So the
    /// records get one more call before they can be discarded.
    pub is_resumed: bool,
}

/// The last call of a window.
#[derive(Default)]
pub(super) struct WindowEnd {
    pub attempts: u32,
    pub early: Option<EarlyEnd>,
    /// Set once the call is not retried any more.
    pub given_up: Option<Condition>,
}

/// A window ends as its state has become too large.
pub(super) struct EarlyEnd {
    pub state: Bytes,
    /// So many records are done when the window has ended: they made that state, which is not kept.
    pub done: usize,
    /// What is left of their batch.
    pub then: Vec<Piece>,
}

pub(super) enum Phase {
    Ready,
    Waiting {
        until: Duration,
    },
    /// The function.
    Calling,
    /// The destination.
    Telling,
}

impl Piece {
    pub fn new(count: usize, attempts: u32) -> Piece {
        Piece { count, attempts, is_function_error: false, given_up: None, is_resumed: false }
    }
}

impl Lane {
    /// Stops retrying the lane's piece or final call, however often the destination has to be told.
    pub fn give_up(&mut self, condition: Condition) {
        let Some(Work { job, stumbles, .. }) = &mut self.work else { return };
        let given_up = match job {
            Job::Records(pieces) => pieces.last_mut().map(|piece| &mut piece.given_up),
            Job::WindowEnd(end) => Some(&mut end.given_up),
        };
        if let Some(given_up) = given_up.filter(|given_up| given_up.is_none()) {
            *given_up = Some(condition);
            *stumbles = 0;
        }
    }

    /// Gives up the first records of the batch if they are older than `age_max_ms`.
    pub fn split_off_old(&mut self, age_max_ms: u64, now: &Now) {
        let Some(Work { job: Job::Records(pieces), stumbles, .. }) = &mut self.work else { return };
        let Some(piece) = pieces.last_mut().filter(|piece| piece.given_up.is_none()) else { return };
        let is_old = |queued: &&Queued| now.wall_ms.saturating_sub(queued.record.created_ms) > age_max_ms;
        let old = self.queue.iter().take(piece.count).take_while(is_old).count();
        if old == 0 {
            return;
        }
        *stumbles = 0;
        let given_up = Piece { count: old, given_up: Some(Condition::RecordAgeExceeded), ..*piece };
        if old == piece.count {
            *piece = given_up;
        } else {
            piece.count -= old;
            pieces.push(given_up);
        }
    }

    /// Schedules a retry, with exponential backoff and jitter.
    pub fn back_off(&mut self, now: &Now) {
        let Some(work) = &mut self.work else { return };
        let longest = BACK_OFF_LEAST.saturating_mul(1 << work.stumbles.min(16)).min(BACK_OFF_MOST);
        let half_ms = u64::try_from(longest.as_millis() / 2).unwrap_or(u64::MAX).max(1);
        let wait = longest / 2 + Duration::from_millis(now.dice % half_ms);
        work.stumbles += 1;
        work.phase = Phase::Waiting { until: now.elapsed + wait };
    }

    /// Makes the lane idle if its batch has no pieces left.
    pub fn settle(&mut self) {
        if matches!(&self.work, Some(Work { job: Job::Records(pieces), .. }) if pieces.is_empty()) {
            self.work = None;
        }
    }

    /// Forgets the failed calls of all work that is not given up yet.
    pub fn reset_attempts(&mut self) {
        match self.work.as_mut().map(|work| &mut work.job) {
            Some(Job::Records(pieces)) => {
                pieces.iter_mut().filter(|piece| piece.given_up.is_none()).for_each(|piece| piece.attempts = 0);
            }
            Some(Job::WindowEnd(end)) if end.given_up.is_none() => end.attempts = 0,
            _ => {}
        }
    }

    /// The records with which the function is being called.
    pub fn calling(&self) -> impl Iterator<Item = &TakenRecord> {
        let count = match &self.work {
            Some(Work { phase: Phase::Calling, job: Job::Records(pieces), .. }) => {
                pieces.last().map_or(0, |piece| piece.count)
            }
            _ => 0,
        };
        self.queue.iter().take(count).map(|queued| &queued.record)
    }

    /// The pieces of its batch, for whoever goes on with it later.
    pub fn retries(&self) -> Vec<Retry> {
        let (pieces, mut from) = match &self.work {
            Some(Work { job: Job::Records(pieces), .. }) => (pieces, 0),
            Some(Work { job: Job::WindowEnd(WindowEnd { early: Some(early), .. }), .. }) => (&early.then, early.done),
            _ => return Vec::new(),
        };
        let mut retries = Vec::new();
        for piece in pieces.iter().rev() {
            let records = self.queue.get(from).zip(self.queue.get(from + piece.count.saturating_sub(1)));
            if let Some((first, last)) = records.filter(|_| piece.attempts > 0 || pieces.len() > 1) {
                let records = Stretch { first: first.record.sequence, last: last.record.sequence };
                retries.push(Retry { records, attempts: piece.attempts });
            }
            from += piece.count;
        }
        retries
    }
}
