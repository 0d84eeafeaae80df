//! A table at an endpoint: requests with retries, and the operations on its description.

use crate::{Api, CallError, Client, Error, Side, budget::Budget, description::Description, uncertain::Attempt};
use bytes::Bytes;
use serde_json::{Value, json};
use stator_backoff::Backoff;
use std::{cell::RefCell, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

/// How long a request is retried after its first failure.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::from_millis(50, 5_000);
/// How long a retried error stays in the status. It is longer than any retry delay.
const RECENT_ERROR_AGE_MAX: Duration = Duration::from_secs(10);
pub(crate) const CONCURRENT_WRITES_MAX: u32 = 32;

/// The source or the target of a migration.
pub struct Table<C> {
    client: C,
    pub(crate) side: Side,
    pub(crate) name: String,
    /// Limits the reads of items. Only the source has a budget.
    pub(crate) budget: Option<Budget>,
    pub(crate) write_permits: Semaphore,
    recent_error: RefCell<Option<(Instant, String)>>,
}

/// The retries of one request, with backoff and a time limit.
#[derive(Default)]
pub(crate) struct Retries {
    first_failure: Option<Instant>,
    count: u32,
}

impl Retries {
    /// Sleeps before the next attempt. Returns `false` once the retry timeout has expired.
    pub async fn wait(&mut self) -> bool {
        if self.first_failure.get_or_insert_with(Instant::now).elapsed() >= RETRY_TIMEOUT {
            return false;
        }
        sleep(BACKOFF.delay_with_jitter(self.count, fastrand::u64(..))).await;
        self.count += 1;
        true
    }
}

impl<C: Client> Table<C> {
    pub fn new(client: C, side: Side, name: &str) -> Table<C> {
        Table {
            client,
            side,
            name: name.to_owned(),
            budget: None,
            write_permits: Semaphore::new(CONCURRENT_WRITES_MAX as usize),
            recent_error: RefCell::new(None),
        }
    }

    /// Sends a request, and retries it while the endpoint throttles or fails.
    pub(crate) async fn call(&self, api: Api, operation: &'static str, body: impl Into<Bytes>) -> Result<Bytes, Error> {
        let (body, mut retries) = (body.into(), Retries::default());
        loop {
            match self.client.call(api, operation, body.clone()).await {
                Ok(response) => return Ok(response),
                Err(error) => self.before_retry(operation, error, &mut retries).await?,
            }
        }
    }

    /// Like [`Table::call`], for a write. `begin` registers each attempt, so that one without an outcome is remembered.
    pub(crate) async fn call_watched<'a>(
        &self,
        operation: &'static str,
        body: Bytes,
        begin: impl Fn() -> Attempt<'a>,
    ) -> Result<Bytes, Error> {
        let mut retries = Retries::default();
        loop {
            let attempt = begin();
            let result = self.client.call(Api::DynamoDb, operation, body.clone()).await;
            if result.as_ref().is_err_and(CallError::has_unknown_outcome) {
                drop(attempt)
            } else {
                attempt.finish()
            }
            match result {
                Ok(response) => return Ok(response),
                Err(error) => self.before_retry(operation, error, &mut retries).await?,
            }
        }
    }

    /// Waits before the next attempt, or returns the error if there should be none.
    pub(crate) async fn before_retry(
        &self,
        operation: &'static str,
        error: CallError,
        retries: &mut Retries,
    ) -> Result<(), Error> {
        if error.is_retryable() {
            let text = format!("{operation} on the {}: {error}", self.side);
            self.recent_error.replace(Some((Instant::now(), text)));
            if retries.wait().await {
                return Ok(());
            }
        }
        Err(Error::Call { side: self.side, operation, error })
    }

    /// Returns the latest error that was retried, unless it is old.
    pub(crate) fn recent_error(&self) -> Option<String> {
        let recent = self.recent_error.borrow();
        recent.as_ref().filter(|(at, _)| at.elapsed() < RECENT_ERROR_AGE_MAX).map(|(_, text)| text.clone())
    }

    /// Reports a failure to parse the response to `operation`.
    pub(crate) fn parsed<T>(&self, operation: &'static str, result: serde_json::Result<T>) -> Result<T, Error> {
        result.map_err(|error| self.invalid(operation, &error.to_string()))
    }

    pub(crate) fn invalid(&self, operation: &'static str, reason: &str) -> Error {
        Error::InvalidResponse { side: self.side, operation, reason: reason.to_owned() }
    }

    /// Like [`Table::call`], for operations whose requests and responses contain no items.
    pub(crate) async fn control(&self, api: Api, operation: &'static str, request: &Value) -> Result<Value, Error> {
        self.parsed(operation, serde_json::from_slice(&self.call(api, operation, request.to_string()).await?))
    }

    /// Sends a request whose result the migration can do without. It is not retried, because other implementations of
    /// DynamoDB answer an unsupported operation with a server error.
    pub(crate) async fn attempt(&self, operation: &str, request: &Value) -> Result<Value, CallError> {
        let body = self.client.call(Api::DynamoDb, operation, request.to_string().into()).await?;
        serde_json::from_slice(&body).map_err(|error| CallError::without_code(error.to_string(), false))
    }

    /// Returns the table's description, or `None` if the table does not exist or is being deleted.
    pub(crate) async fn describe(&self) -> Result<Option<Description>, Error> {
        match self.control(Api::DynamoDb, "DescribeTable", &json!({ "TableName": self.name })).await {
            Ok(response) if response["Table"]["TableStatus"] == "DELETING" => Ok(None),
            Ok(response) => match Description::parse(&response["Table"]) {
                Some(description) => Ok(Some(description)),
                None => Err(self.invalid("DescribeTable", "the table has no valid key schema")),
            },
            Err(error) if error.has_code("ResourceNotFoundException") => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the description of a table that has to exist.
    pub(crate) async fn describe_existing(&self) -> Result<Description, Error> {
        let Table { side, name, .. } = self;
        let text = format!("the {side} has no table {name}: check the name, the region and --{side}-endpoint");
        self.describe().await?.ok_or(Error::Precondition(text))
    }

    /// Returns the table's description. Fails unless the table is still the one with the given [`Description::id`].
    /// Requests for items would not notice a replacement, because they address the table by name.
    pub(crate) async fn describe_same(&self, id: &str) -> Result<Description, Error> {
        let replaced = if self.side == Side::Source { Error::SourceReplaced } else { Error::TargetReplaced };
        self.describe().await?.filter(|description| description.id == id).ok_or(replaced)
    }
}
