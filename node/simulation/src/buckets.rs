//! The workload `buckets`: clients read, write, list and delete objects, and race writes with DeleteBucket, while the
//! garbage collector runs. `buckets/checker.rs` has the final checks.
//!
//! No two objects have the same size, so the size is the value of a key in its history.

mod checker;

use crate::{
    client::{POLLS_MAX, create_table, retry_until_ok},
    cluster::Cluster,
    events::api::Api,
    side_workloads::run_during_and_after,
};
use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use http::{Method, Response};
use serde_json::json;
use stator_catalog::FIRST_NODE;
use stator_dynamodb_model::api::Operation;
use stator_linearizability::{History, register::Call};
use stator_workloads::client::Failure;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

pub const NAME: &str = "buckets";

/// The collector's grace period under random faults.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(20);
const BUCKET: &str = "/objects";
const CLIENTS: usize = 3;
/// The clients move on to a new key after this many steps, which keeps the search for a linearization short.
const STEPS_PER_KEY: u64 = 25;
/// A write with an unknown outcome counts as this many steps, because it doubles the search.
const STEPS_OF_UNKNOWN_WRITE: u64 = 6;
const ENDED_UPLOAD: &[&str] = &["NoSuchBucket", "NoSuchUpload", "InvalidPart"];

#[derive(Clone, Debug)]
struct Request {
    method: Method,
    path: String,
    /// The header of a precondition.
    condition: Option<(&'static str, String)>,
    body: Bytes,
    /// The codes of the errors that a correct cluster may return.
    errors: &'static [&'static str],
}

impl Request {
    fn new(method: Method, path: &str, errors: &'static [&'static str]) -> Request {
        Request { method, path: path.to_owned(), condition: None, body: Bytes::new(), errors }
    }

    fn put(path: &str, size: u64, errors: &'static [&'static str]) -> Request {
        Request { body: content(size), ..Request::new(Method::PUT, path, errors) }
    }
}

enum Outcome {
    Succeeded(Response<Bytes>),
    /// The response is one of the request's `errors`.
    Refused,
    NotSent,
    Unknown,
}

impl Outcome {
    fn response(self) -> Option<Response<Bytes>> {
        if let Outcome::Succeeded(response) = self { Some(response) } else { None }
    }
}

/// Returns the bytes of the object with this size.
fn content(size: u64) -> Bytes {
    let unit = format!("{size:08} ");
    Bytes::from(unit.repeat(size as usize / unit.len() + 1)).slice(..size as usize)
}

/// Returns the text of each XML element with this name.
fn elements(response: &Response<Bytes>, name: &str) -> Vec<String> {
    let (text, tag) = (String::from_utf8_lossy(response.body()), format!("<{name}>"));
    text.split(&tag).skip(1).filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())).collect()
}

fn header(response: &Response<Bytes>, name: &str) -> String {
    response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

fn path_of(key: u64) -> String {
    format!("{BUCKET}/{key}")
}

/// Makes the nodes that start from now on serve buckets. No fault may delay a commit for longer than `grace_period`.
pub(crate) fn enable(cluster: &Cluster, grace_period: Duration, has_cluster_backups: bool) {
    let mut services = cluster.world.services.lock();
    (services.object_grace_period, services.has_cluster_backups) = (Some(grace_period), has_cluster_backups);
    if has_cluster_backups {
        // Only an encrypted archive has objects. Scans are so rare that they miss most of them.
        let mut setup = cluster.stores.setup.lock();
        (setup.is_encrypted, setup.settings.interval) = (true, Duration::from_secs(4));
    }
}

pub(crate) struct Buckets {
    pub api: Api,
    /// Set when fault injection has ended.
    is_over: Cell<bool>,
    steps: Cell<u64>,
    last_number: Cell<u64>,
    histories: RefCell<BTreeMap<u64, History<Call>>>,
    /// The paths of the multipart uploads that may be in progress.
    uploads: RefCell<Vec<String>>,
    /// The paths of the buckets whose deletion was raced, and whether a write to each was acknowledged.
    raced_buckets: RefCell<Vec<(String, bool)>>,
}

impl Buckets {
    pub fn new(cluster: &Arc<Cluster>) -> Buckets {
        let (is_over, steps, last_number, histories, uploads, raced_buckets) = Default::default();
        Buckets { api: Api::new(cluster.clone()), is_over, steps, last_number, histories, uploads, raced_buckets }
    }

    /// Creates the bucket, runs the clients until `faults` completes, and checks the objects and the store.
    pub async fn run_during(&self, faults: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        let work = async {
            let completion = self.prepare().await?;
            let clients = async {
                try_join_all((0..CLIENTS).map(|_| self.run_client())).await?;
                self.check(&completion).await
            };
            run_during_and_after(&self.api.cluster, faults, &self.is_over, clients).await
        };
        work.await.map_err(|error| format!("{NAME}: {error}"))
    }

    /// Returns the request that completes a multipart upload, whose part must outlast the whole run.
    async fn prepare(&self) -> Result<Request, String> {
        let cluster = &self.api.cluster;
        let services = *cluster.world.services.lock();
        if services.has_cluster_backups {
            // Cluster backups start with the first backup of a table.
            create_table(cluster, FIRST_NODE, "backed-up").await?;
            let recovery = json!({"PointInTimeRecoveryEnabled": true});
            let update = json!({"TableName": "backed-up", "PointInTimeRecoverySpecification": recovery});
            retry_until_ok(cluster, Operation::UpdateContinuousBackups, update).await?;
        }
        self.retry(&Request::new(Method::PUT, BUCKET, &["BucketAlreadyOwnedByYou"])).await?;
        let completion = self.start_upload(&format!("{BUCKET}/late"), self.new_size()).await?;
        self.uploads.take();
        // Leave unused bytes of all ages, so that the collector deletes some during the faults.
        for _ in 0..2 * services.object_grace_period.unwrap_or_default().as_secs() {
            self.step().await?;
            sleep(Duration::from_secs(1)).await;
        }
        completion.ok_or_else(|| "a multipart upload failed before the faults".to_owned())
    }

    async fn run_client(&self) -> Result<(), String> {
        while !self.is_over.get() {
            self.step().await?;
            self.pause(200).await;
        }
        Ok(())
    }

    fn random_below(&self, end: u64) -> u64 {
        self.api.cluster.world.with_rng(|rng| rng.below(end))
    }

    async fn pause(&self, ms_max: u64) {
        sleep(Duration::from_millis(self.random_below(ms_max))).await;
    }

    fn now_us(&self) -> u64 {
        self.api.cluster.world.now().as_micros() as u64
    }

    fn new_number(&self) -> u64 {
        self.last_number.update(|last| last + 1);
        self.last_number.get()
    }

    /// Returns an unused size. A few objects have several frames, and fewer have several segments.
    fn new_size(&self) -> u64 {
        self.new_number()
            + match self.random_below(200) {
                0 => 2 << 20,
                1..10 => 64 << 10,
                _ => 16,
            }
    }

    async fn send(&self, request: &Request) -> Result<Outcome, String> {
        let Request { method, path, condition, body, errors } = request;
        let head = http::Request::builder().method(method).uri(path);
        // The scope of the signature selects the service.
        let head = head.header("authorization", "AWS4-HMAC-SHA256 Credential=none/none/none/s3/aws4_request");
        let head = condition.iter().fold(head, |head, (name, value)| head.header(*name, value));
        let response = match self.api.call(head.body(body.clone()).expect("the request is valid")).await {
            Ok(response) => response,
            Err(Failure::Definite(_)) => return Ok(Outcome::NotSent),
            Err(_) => return Ok(Outcome::Unknown),
        };
        if response.status().is_success() {
            // A download ends early if the store fails.
            let is_cut = header(&response, "content-length").parse().is_ok_and(|it: usize| it > response.body().len());
            return Ok(if is_cut { Outcome::Unknown } else { Outcome::Succeeded(response) });
        }
        match elements(&response, "Code").concat().as_str() {
            code if errors.contains(&code) => Ok(Outcome::Refused),
            code if code == "RequestTimeout" || response.status() == 503 => Ok(Outcome::Unknown),
            // This reports a change of the catalog with an unknown outcome. For an object, it reports missing bytes.
            "InternalError" if path.rfind('/') == Some(0) => Ok(Outcome::Unknown),
            code => Err(format!("{method} {path} failed with {code}: {}", elements(&response, "Message").concat())),
        }
    }

    /// Repeats a request until it succeeds or is refused. Returns the response of a success.
    async fn retry(&self, request: &Request) -> Result<Option<Response<Bytes>>, String> {
        for _ in 0..POLLS_MAX {
            if let outcome @ (Outcome::Succeeded(_) | Outcome::Refused) = self.send(request).await? {
                return Ok(outcome.response());
            }
        }
        Err(format!("{} {} failed {POLLS_MAX} times", request.method, request.path))
    }

    async fn step(&self) -> Result<(), String> {
        self.steps.update(|steps| steps + 1);
        let (first_key, size) = (self.steps.get() / STEPS_PER_KEY, self.new_size());
        let key = first_key + self.random_below(2);
        let (request, to) = match self.random_below(4) {
            0 => (Request::new(Method::DELETE, &path_of(key), &[]), None),
            _ => (Request::put(&path_of(key), size, &[]), Some(size)),
        };
        match self.random_below(12) {
            0..3 => self.get(key).await.map(drop),
            3 => self.list([first_key, first_key + 1]).await,
            4..7 => self.write(key, &request, None, to).await,
            7..10 => self.write_if_unchanged(key, request, to).await,
            10 => self.upload_in_parts(key, size).await,
            _ => self.race_bucket_deletion().await,
        }
    }

    fn record(&self, key: u64, call: Call, started_us: u64) {
        self.histories.borrow_mut().entry(key).or_default().answered(call, started_us, self.now_us());
    }

    /// Returns the key's value and its ETag, or `None` if the read fails.
    async fn get(&self, key: u64) -> Result<Option<(Option<u64>, String)>, String> {
        let started_us = self.now_us();
        let (value, etag) = match self.send(&Request::new(Method::GET, &path_of(key), &["NoSuchKey"])).await? {
            Outcome::Succeeded(response) => (Some(checker::value_of(&response)?), header(&response, "etag")),
            Outcome::Refused => (None, String::new()),
            Outcome::NotSent | Outcome::Unknown => return Ok(None),
        };
        self.record(key, Call::Read(value), started_us);
        Ok(Some((value, etag)))
    }

    async fn list(&self, keys: [u64; 2]) -> Result<(), String> {
        let (started_us, request) = (self.now_us(), Request::new(Method::GET, &format!("{BUCKET}?list-type=2"), &[]));
        let Some(listing) = self.send(&request).await?.response() else { return Ok(()) };
        let sizes = BTreeMap::from_iter(elements(&listing, "Key").into_iter().zip(elements(&listing, "Size")));
        for key in keys {
            self.record(key, Call::Read(sizes.get(&key.to_string()).and_then(|size| size.parse().ok())), started_us);
        }
        Ok(())
    }

    /// Sends a request that gives the key the value `to`, if it has the value `from` or there is no such condition.
    async fn write(
        &self,
        key: u64,
        request: &Request,
        from: Option<Option<u64>>,
        to: Option<u64>,
    ) -> Result<(), String> {
        let call = |succeeded| from.map_or(Call::Write(to), |from| Call::CompareAndSet { from, to, succeeded });
        let started_us = self.now_us();
        match self.send(request).await? {
            Outcome::Succeeded(_) => self.record(key, call(Some(true)), started_us),
            Outcome::Refused if from.is_some() => self.record(key, call(Some(false)), started_us),
            Outcome::Refused | Outcome::NotSent => {}
            Outcome::Unknown => {
                self.steps.update(|steps| steps + STEPS_OF_UNKNOWN_WRITE);
                self.histories.borrow_mut().entry(key).or_default().unanswered(call(None), started_us);
            }
        }
        Ok(())
    }

    async fn write_if_unchanged(&self, key: u64, request: Request, to: Option<u64>) -> Result<(), String> {
        let Some((from, etag)) = self.get(key).await?.filter(|(from, _)| from.or(to).is_some()) else { return Ok(()) };
        let condition = Some(if from.is_some() { ("if-match", etag) } else { ("if-none-match", "*".to_owned()) });
        // Give the other clients time to change the key.
        self.pause(200).await;
        let request = Request { condition, errors: &["PreconditionFailed", "NoSuchKey"], ..request };
        self.write(key, &request, Some(from), to).await
    }

    /// Uploads the only part of an object, because the 5 MiB of any further one are slow. Returns the request that
    /// completes the upload, or `None` after a failure.
    async fn start_upload(&self, path: &str, size: u64) -> Result<Option<Request>, String> {
        let creation = Request::new(Method::POST, &format!("{path}?uploads"), &[]);
        let Some(created) = self.send(&creation).await?.response() else { return Ok(None) };
        let path = format!("{path}?uploadId={}", elements(&created, "UploadId").concat());
        self.uploads.borrow_mut().push(path.clone());
        let part = self.send(&Request::put(&format!("{path}&partNumber=1"), size, &[])).await?.response();
        Ok(part.map(|part| {
            let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", header(&part, "etag"));
            let body = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>").into();
            Request { body, ..Request::new(Method::POST, &path, ENDED_UPLOAD) }
        }))
    }

    async fn upload_in_parts(&self, key: u64, size: u64) -> Result<(), String> {
        let Some(completion) = self.start_upload(&path_of(key), size).await? else { return Ok(()) };
        let complete = || self.write(key, &completion, None, Some(size));
        let abort = Request::new(Method::DELETE, &completion.path, ENDED_UPLOAD);
        match self.random_below(3) {
            0 => try_join(complete(), complete()).await.map(drop),
            1 => try_join(complete(), self.send(&abort)).await.map(drop),
            _ if self.send(&abort).await?.response().is_none() => Ok(()),
            _ => match self.send(&completion).await?.response() {
                Some(_) => Err(format!("{} was completed after its abort", completion.path)),
                None => Ok(()),
            },
        }
    }

    /// Deletes a new bucket during several copies of a request that creates an object in it.
    pub async fn race_bucket_deletion(&self) -> Result<(), String> {
        let bucket = format!("/raced-{}", self.new_number());
        if self.send(&Request::new(Method::PUT, &bucket, &[])).await?.response().is_none() {
            return Ok(());
        }
        let (path, size) = (format!("{bucket}/key"), self.new_size());
        let completion = if self.random_below(3) > 0 { self.start_upload(&path, size).await? } else { None };
        let write = completion.unwrap_or_else(|| Request::put(&path, size, &["NoSuchBucket"]));
        let deletion = Request::new(Method::DELETE, &bucket, &["BucketNotEmpty"]);
        let send = async |request: &Request, pause_ms_max: u64| {
            self.pause(pause_ms_max).await;
            self.send(request).await
        };
        let (writes, _) = try_join(try_join_all((0..4).map(|_| send(&write, 30))), send(&deletion, 10)).await?;
        let is_acknowledged = writes.iter().any(|outcome| matches!(outcome, Outcome::Succeeded(_)));
        self.raced_buckets.borrow_mut().push((bucket, is_acknowledged));
        Ok(())
    }
}
