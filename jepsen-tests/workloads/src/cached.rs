//! The `cached` workload: reads are served from the in-memory read cache (accelerator). There is one table per cache
//! consistency level, and each is checked against its level.

use crate::{
    client::{BoxFuture, Failure, Operation, Shape},
    eventual::Eventual,
    history::Event,
    registers::Registers,
    workload::{CacheConsistency, CheckResult, Session, Workload},
};

/// Maximum staleness of a read at the `Bounded` consistency level, in milliseconds.
const STALENESS_MS_MAX: f64 = 300.0;

pub struct Cached {
    parts: Vec<(String, CacheConsistency, Box<dyn Workload>)>,
}

impl Cached {
    pub fn new(table: &str) -> Cached {
        let part = |level, make: fn(String) -> Box<dyn Workload>| {
            let table = format!("{table}-{level:?}").to_lowercase();
            (table.clone(), level, make(table))
        };
        Cached {
            parts: vec![
                part(CacheConsistency::Strong, |table| Box::new(Registers::new(table))),
                part(CacheConsistency::Fresh, |table| Box::new(Eventual::bounded(table, 0.0))),
                part(CacheConsistency::Bounded, |table| Box::new(Eventual::bounded(table, STALENESS_MS_MAX))),
            ],
        }
    }
}

impl Workload for Cached {
    fn name(&self) -> &'static str {
        "cached"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        self.parts.iter().flat_map(|(_, _, part)| part.tables()).collect()
    }

    fn cached_tables(&self) -> Vec<(String, CacheConsistency)> {
        self.parts.iter().map(|(table, level, _)| (table.clone(), *level)).collect()
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        self.parts[session.below(self.parts.len() as u64) as usize].2.run_step(session)
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            for (_, _, part) in &self.parts {
                part.final_reads(session).await?;
            }
            Ok(())
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        for (table, level, part) in &self.parts {
            let of_table = history.iter().enumerate().filter(|(_, event)| table_of(&event.operation) == Some(table));
            let (event_indexes, events): (Vec<usize>, Vec<Event>) =
                of_table.map(|(at, event)| (at, event.clone())).unzip();
            let CheckResult { violations, undecided, stats, registers } = part.check(&events);
            result.violations.extend(violations.into_iter().map(|mut violation| {
                violation.witnesses.iter_mut().for_each(|at| *at = event_indexes[*at]);
                violation
            }));
            result.undecided.extend(undecided);
            result.registers.extend(registers);
            result
                .stats
                .extend(stats.into_iter().map(|(name, value)| (format!("{level:?} {name}").to_lowercase(), value)));
        }
        result
    }
}

fn table_of(operation: &Operation) -> Option<&String> {
    match operation {
        Operation::Get { table, .. } | Operation::Put { table, .. } | Operation::Delete { table, .. } => Some(table),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        checking::item,
        client::{Answer, Consistency},
        testing::{assert_valid, assert_violation, event},
    };

    fn write(table: &str, value: i64) -> (Operation, Answer) {
        let item = item([("pk", "page 1".into()), ("v", value.into())]);
        (Operation::Put { table: table.to_owned(), item, condition: None }, Answer::Written(None))
    }

    fn read(table: &str, value: i64) -> (Operation, Answer) {
        let (key, seen) = (item([("pk", "page 1".into())]), item([("pk", "page 1".into()), ("v", value.into())]));
        (Operation::Get { table: table.to_owned(), key, consistency: Consistency::Eventual }, Answer::Item(Some(seen)))
    }

    #[test]
    fn each_table_is_checked_against_its_cache_consistency_level() {
        let cached = Cached::new("t");
        let stale = |table: &str, after_us| {
            [
                event(0, 9, write(table, 1)),
                event(10, 19, write(table, 2)),
                event(after_us, after_us + 9, read(table, 1)),
            ]
        };
        assert_violation(&cached, &stale("t-fresh", 20));
        assert_valid(&cached, &stale("t-bounded", 200_000));
        assert_violation(&cached, &stale("t-bounded", 400_000));
    }
}
