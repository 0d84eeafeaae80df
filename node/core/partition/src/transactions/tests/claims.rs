//! Tests of the claims of request tokens.

use super::*;
use stator_commands::transactions::{CLAIM_MARGIN_MS, Claim, ClaimTokens, REQUEST_AGE_MS_MAX};

/// Sends one command with a claim for each token, hash of a request, and attempt.
fn claim(leader: &mut Leader, claims: &[(&str, u128, u128)]) -> Vec<Result<bool, Refusal>> {
    let claim = |&(token, payload, attempt): &(&str, u128, u128)| {
        let request = RequestToken { token: token.to_owned(), payload };
        Claim { request, attempt, tables: None, is_reset: false }
    };
    match leader.write(&ClaimTokens { claims: claims.iter().map(claim).collect() }.into()) {
        Ok(Reply::TokensClaimed(results)) => results,
        other => panic!("{other:?}"),
    }
}

#[test]
fn claims_in_one_command_see_each_other_and_a_repeated_command_writes_nothing() {
    let mut leader = Leader::of(table(false, false));
    let claims = [("one", 1, 1), ("one", 2, 2), ("two", 2, 3)];
    let first = claim(&mut leader, &claims);
    assert_eq!(first, [Ok(false), Err(Refusal::TokenMismatch), Ok(false)]);
    let entry = leader.replica.state.last_entry();
    assert_eq!((claim(&mut leader, &claims), leader.replica.state.last_entry()), (first, entry));
    assert_eq!(claim(&mut leader, &[("one", 1, 4), ("two", 1, 5)]), [Ok(true), Err(Refusal::TokenMismatch)]);
}

#[test]
fn claim_outlasts_the_token_of_its_commit_and_then_leaves_no_row() {
    let mut leader = Leader::of(table(false, false));
    claim(&mut leader, &[("one", 1, 1)]);
    assert_eq!(crate::disk_usage::uncounted_rows(&leader.replica.state).map(|rows| rows.auxiliary.len()), Some(1));
    let expires_ms = leader.replica.state.last_timestamp().wall_ms + REQUEST_AGE_MS_MAX + CLAIM_MARGIN_MS;
    assert_eq!(leader.replica.state.requests_due(expires_ms - 1), None);
    let before_ms = leader.replica.state.requests_due(expires_ms + 10_000).expect("the claim has expired");
    leader.write(&ForgetRequests { before_ms }.into()).expect("the command succeeds");
    assert_eq!(leader.replica.store.family(FamilyKind::Items).count(), 0);
    assert_eq!(claim(&mut leader, &[("one", 2, 2)]), [Ok(false)]);
}
