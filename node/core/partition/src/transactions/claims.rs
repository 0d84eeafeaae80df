//! Evaluates claims of request tokens. They are stored and expire like [the tokens of commits](super::requests).

use super::{RememberedRequest, TransactionChange, requests};
use crate::{
    command::Write,
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
    parts::PartChange,
};
use stator_catalog::TableDescription;
use stator_commands::{
    Reply,
    transactions::{CLAIM_MARGIN_MS, Claim, ClaimTokens, Claimant},
};
use stator_rows::ReadError;
use std::collections::BTreeMap;

impl Write for ClaimTokens {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        let rows = |claim: &Claim| requests::rows_needed(table.id, claim.position(), Some(&claim.request));
        self.claims.iter().flat_map(rows).collect()
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reading: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let (mut effects, mut results) = (Effects::default(), Vec::with_capacity(self.claims.len()));
        let mut written: BTreeMap<&str, (u128, Claimant)> = BTreeMap::new();
        for claim in &self.claims {
            let (home, token, payload) = (claim.position(), &claim.request.token, claim.request.payload);
            if let Err(refusal) = reading.table_for(home) {
                return Ok(ctx.refused(refusal));
            }
            let stored = match written.get(token.as_str()) {
                Some(earlier) => Some(*earlier),
                None => reading.request(home, token)?.and_then(|row| Some((row.payload, row.claimant?))),
            };
            let result = claim.evaluate(stored);
            if let Ok(claimant) = result
                && stored != Some((payload, claimant))
            {
                written.insert(token, (payload, claimant));
                let decided_ms = ctx.now.wall_ms.saturating_add(CLAIM_MARGIN_MS);
                let request = RememberedRequest { payload, transaction: None, decided_ms, claimant: Some(claimant) };
                let change = TransactionChange::Remember { token: token.clone(), request, home };
                effects.parts.push(PartChange::Transactions(change));
            }
            results.push(result.map(|claimant| claimant.is_retry));
        }
        Ok(((!written.is_empty()).then_some(effects), ctx.timestamp, Ok(Reply::TokensClaimed(results))))
    }
}
