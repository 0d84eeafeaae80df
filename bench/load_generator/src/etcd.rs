//! The subset of etcd's v3 API that the comparison needs: `Put`, `Range`, `Txn` and `DeleteRange` of the service
//! `etcdserverpb.KV`.
//!
//! The messages declare only the fields that the benchmark uses. The tags are those of etcd's `rpc.proto`.

use super::{
    connection::OutgoingRequest,
    request::{Payloads, PreparedRequest},
    workload::{COLLECTION_ITEMS, Call, Presence, ReadConsistency, TRANSACTION_ITEMS},
};
use crate::Error;
use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use rand::rngs::SmallRng;
use tonic::{Request, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

const PREFIX: &str = "stator-bench/";
/// The first key that sorts after all keys starting with `PREFIX`.
const PREFIX_END: &str = "stator-bench0";

#[derive(Message)]
pub struct PutRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
pub struct RangeRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Message)]
pub struct DeleteRangeRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    range_end: String,
}

#[derive(Message)]
pub struct TxnRequest {
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    request_put: Option<PutRequest>,
}

#[derive(Debug)]
pub enum EtcdRequest {
    Put(PutRequest),
    Range(RangeRequest),
    Txn(TxnRequest),
    DeleteRange(DeleteRangeRequest),
}

impl EtcdRequest {
    /// Returns the bytes of the keys and values that were read. `client` must be ready.
    pub async fn send(self, client: &mut Grpc<Channel>) -> Result<usize, Status> {
        match self {
            EtcdRequest::Put(put) => unary(client, "/etcdserverpb.KV/Put", put).await.map(|()| 0),
            EtcdRequest::Txn(txn) => unary(client, "/etcdserverpb.KV/Txn", txn).await.map(|()| 0),
            EtcdRequest::DeleteRange(range) => unary(client, "/etcdserverpb.KV/DeleteRange", range).await.map(|()| 0),
            EtcdRequest::Range(range) => {
                let response: RangeResponse = unary(client, "/etcdserverpb.KV/Range", range).await?;
                Ok(response.kvs.iter().map(|pair| pair.key.len() + pair.value.len()).sum())
            }
        }
    }
}

async fn unary<Response: Message + Default + 'static>(
    client: &mut Grpc<Channel>,
    path: &'static str,
    message: impl Message + 'static,
) -> Result<Response, Status> {
    Ok(client.unary(Request::new(message), PathAndQuery::from_static(path), ProstCodec::default()).await?.into_inner())
}

pub struct EtcdRequests {
    pub payloads: Payloads,
    pub item_bytes: usize,
    pub random: SmallRng,
}

impl EtcdRequests {
    pub fn prepare(&mut self, call: Call) -> Result<PreparedRequest, Error> {
        let request = match call {
            Call::Put { key, .. } | Call::Update { key } => EtcdRequest::Put(self.put(key)),
            Call::Get { key, read, .. } => {
                EtcdRequest::Range(RangeRequest { key: key_of(key), serializable: read == ReadConsistency::Eventual })
            }
            Call::Transact { keys } | Call::TransactMixed { keys } => self.transaction(keys),
            Call::TransactInCollection { collection, sorts } => {
                self.transaction(sorts.map(|sort| collection * COLLECTION_ITEMS + sort))
            }
            other => return Err(Error::Arguments(format!("etcd does not support {other:?}"))),
        };
        let least = if matches!(call, Call::Get { found: Presence::Always, .. }) { self.item_bytes } else { 0 };
        Ok(PreparedRequest { request: OutgoingRequest::Grpc(request), reply_bytes: least..=usize::MAX })
    }

    fn put(&mut self, key: u64) -> PutRequest {
        let key = key_of(key);
        let value = self.payloads.random_slice(self.item_bytes.saturating_sub(key.len()), &mut self.random).to_owned();
        PutRequest { key, value }
    }

    /// Builds an unconditional transaction that puts all `keys`.
    fn transaction(&mut self, keys: [u64; TRANSACTION_ITEMS]) -> EtcdRequest {
        EtcdRequest::Txn(TxnRequest { success: keys.map(|key| RequestOp { request_put: Some(self.put(key)) }).into() })
    }

    /// Builds a request that deletes all keys of the benchmark.
    pub fn clear() -> OutgoingRequest {
        let range = DeleteRangeRequest { key: PREFIX.into(), range_end: PREFIX_END.into() };
        OutgoingRequest::Grpc(EtcdRequest::DeleteRange(range))
    }
}

fn key_of(number: u64) -> String {
    format!("{PREFIX}user{number:012}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        connection::{Connection, Protocol, Reply},
        test_server::TestServer,
        workload::Table,
    };
    use http::Response;
    use rand::SeedableRng;
    use std::sync::{Arc, mpsc};

    fn unavailable() -> Response<Bytes> {
        Status::unavailable("no leader").into_http()
    }

    /// Returns the path and the body that a server receives.
    async fn bytes(call: Call) -> (String, Vec<u8>) {
        let (sender, received) = mpsc::channel();
        let server = TestServer::start(Arc::new(move |request| {
            sender.send((request.uri().path().to_owned(), request.body().to_vec())).expect("the test is waiting");
            unavailable()
        }))
        .await;
        let random = SmallRng::seed_from_u64(1);
        let mut requests = EtcdRequests { payloads: Payloads::new(300), item_bytes: 300, random };
        let request = requests.prepare(call).expect("etcd supports this call").request;
        let mut connection = Connection::open(server.address.clone(), Protocol::Grpc).await.expect("the server runs");
        connection.exchange(request, 0).await.expect("the server replies");
        received.try_recv().expect("the server has received a request")
    }

    #[tokio::test]
    async fn error_status_is_a_refusal_but_a_stopped_server_is_unreachable() {
        let server = TestServer::start(Arc::new(|_| unavailable())).await;
        let mut connection = Connection::open(server.address.clone(), Protocol::Grpc).await.expect("the server runs");
        let reply = connection.exchange(EtcdRequests::clear(), 0).await;
        assert!(matches!(&reply, Ok(Reply::Refused { status: 14, body }) if body == "no leader"), "{reply:?}");
        drop(server);
        connection.exchange(EtcdRequests::clear(), 0).await.expect_err("the server has stopped");
    }

    #[tokio::test]
    async fn etcd_messages_follow_the_protobuf_encoding() {
        let key = b"stator-bench/user000000000007";
        let (path, body) = bytes(Call::Put { table: Table::Items, key: 7 }).await;
        assert_eq!(path, "/etcdserverpb.KV/Put");
        let (head, value) = body.split_at(5 + 2 + 29 + 3);
        assert_eq!(head[..5], [0, 0, 0, 1, 0x31], "the length prefix should be {} bytes", 0x131);
        assert_eq!((&head[5..7], &head[7..36]), (&[0x0a, 29][..], &key[..]));
        assert_eq!((&head[36..], value.len()), (&[0x12, 0x8f, 0x02][..], 271));

        let (path, transaction) = bytes(Call::Transact { keys: [7, 8, 9] }).await;
        assert_eq!(path, "/etcdserverpb.KV/Txn");
        let put = body.len() - 5;
        assert_eq!(transaction.len(), 5 + 3 * (3 + 3 + put), "each put should be wrapped in a RequestOp");
        assert_eq!(transaction[5..13], [0x12, 0xb4, 0x02, 0x12, 0xb1, 0x02, 0x0a, 29]);

        let get = |read| Call::Get { key: 7, read, found: Presence::Always };
        let (path, body) = bytes(get(ReadConsistency::Strong)).await;
        assert_eq!(
            (path.as_str(), &body[..7], &body[7..]),
            ("/etcdserverpb.KV/Range", &[0, 0, 0, 0, 31, 0x0a, 29][..], &key[..])
        );
        let (_, body) = bytes(get(ReadConsistency::Eventual)).await;
        assert_eq!(body[36..], [0x38, 1]);
    }
}
