//! Describes the problems of user pools for `stator status`.

use crate::Cognito;
use parking_lot::Mutex;
use stator_cognito_model::state::UserPools;
use std::{collections::BTreeMap, time::Duration};

/// The time for which the status reports a trigger's failure.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(15 * 60);

/// The monotonic time and the description of the latest failure, by the pool's id.
pub(crate) type TriggerFailures = Mutex<BTreeMap<String, (Duration, String)>>;

impl Cognito {
    /// Records that a trigger could not be invoked. An error that a function returns is its way to refuse a user.
    pub(crate) fn record_trigger_failure(&self, pool_id: &str, trigger: &str, reason: &str) {
        let (mut failures, now) = (self.trigger_failures.lock(), self.environment.clock.elapsed());
        failures.retain(|_, (failed_at, _)| now < *failed_at + FAILURE_AGE_MAX);
        failures.insert(pool_id.to_owned(), (now, format!("{trigger}: {reason:.300}")));
    }

    /// Returns a line if this node cannot send mail, and one for each pool whose trigger has failed recently.
    pub fn describe_failures(&self) -> Vec<String> {
        let (catalog, now) = (self.items.tables.catalog(), self.environment.clock.elapsed());
        let pools = catalog.section::<UserPools>();
        let needs_mail = pools.iter().find(|pool| pool.settings.verifies_email).filter(|_| !self.mailer.can_send());
        let no_server = needs_mail
            .map(|pool| format!("user pool {} cannot send codes: start the node with --smtp and --smtp-from", pool.id));
        let failures = self.trigger_failures.lock();
        let recent = failures.iter().filter(|(id, (at, _))| now < *at + FAILURE_AGE_MAX && pools.get(id).is_some());
        let triggers =
            recent.map(|(id, (_, failure))| format!("user pool {id} could not invoke its trigger {failure}"));
        no_server.into_iter().chain(self.mailer.describe_failure()).chain(triggers).collect()
    }
}
