//! Answers messages of Raft for a replica whose snapshot is incomplete, and which therefore has no core.

use super::Incoming;
use crate::{
    LogPosition,
    encoding::{PurgeMark, VoteRecord},
    receive::refuse_early_votes,
    replica::Replica,
    wire::{Request, RequestBody, Response},
};
use stator_mutants::Mutant;

fn busy() -> String {
    "the replica is installing a snapshot".to_owned()
}

/// Senders try again, so an error does no harm.
pub(crate) async fn answer_installing(replica: &Replica, request: &Request) -> Result<Response, String> {
    // No core starts while the lock is held.
    let mut incoming = replica.incoming.try_lock().ok().filter(|_| replica.is_installing()).ok_or_else(busy)?;
    let summary = replica.log().summary().map_err(|error| error.to_string())?;
    let own = summary.vote.unwrap_or(VoteRecord { term: 0, candidate: 0, elected: false });
    match (&request.body, summary.purged) {
        (RequestBody::Append { .. }, _) if own.term > request.vote.term => Ok(Response::HigherVote(own)),
        (RequestBody::Append { previous, .. }, _) => {
            replica.begin_no_vote_time();
            if incoming.as_ref().is_some_and(|incoming| !incoming.broke_off(request.vote, replica.node.now())) {
                return Err(busy());
            }
            *incoming = None;
            Ok(if previous.is_some() { Response::Conflict } else { Response::NeedsSnapshot })
        }
        (RequestBody::Inquire { .. }, _) => Ok(Response::NotLeading),
        (RequestBody::Vote { last, .. } | RequestBody::PreVote { last }, Some((_, PurgeMark::Installing(end))))
            if !stator_mutants::is(Mutant::NoVoteWhileInstalling) =>
        {
            refuse_early_votes(replica)?;
            let granted = grants((own, end), (request.vote, *last));
            let is_cast = granted && matches!(request.body, RequestBody::Vote { .. });
            let vote = if is_cast { cast(replica, &mut incoming, request.vote).await? } else { own };
            Ok(Response::Voted { vote, granted, last: Some(end) })
        }
        _ => Err(busy()),
    }
}

/// Raft's rule: one vote in a term, and only for a candidate whose log is at least as new.
fn grants((own, end): (VoteRecord, LogPosition), (asked, last): (VoteRecord, Option<LogPosition>)) -> bool {
    (asked.term > own.term || asked == own) && last >= Some(end)
}

async fn cast(replica: &Replica, incoming: &mut Option<Incoming>, vote: VoteRecord) -> Result<VoteRecord, String> {
    // The snapshot is that of a former leader now.
    *incoming = None;
    replica.log().save_vote_record(vote).await.map_err(|error| error.to_string())?;
    Ok(vote)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_votes_once_in_a_term_and_as_if_it_had_the_snapshot() {
        let vote = |term, candidate| VoteRecord { term, candidate, elected: false };
        let own = (vote(5, 1), LogPosition { term: 4, index: 100 });
        for (asked, term, index, is_granted) in [
            (vote(6, 2), 4, 100, true),
            (vote(5, 1), 5, 101, true),
            (vote(5, 2), 5, 101, false),
            (vote(6, 2), 4, 99, false),
            (vote(6, 2), 3, 200, false),
        ] {
            assert_eq!(grants(own, (asked, Some(LogPosition { term, index }))), is_granted, "{asked:?} {term} {index}");
        }
    }
}
