//! The subset of etcd's v3 API that the comparison needs: `Put`, `Range`, `Txn` and `DeleteRange` of the service
//! `etcdserverpb.KV`.
//!
//! The messages are encoded by hand. They are too few and too small to justify a protobuf compiler, and hand encoding
//! costs the load generator less CPU time.

use super::{
    connection::EncodedRequest,
    request::{Payloads, PreparedRequest},
    workload::{COLLECTION_ITEMS, Call, Presence, ReadConsistency, TRANSACTION_ITEMS},
};
use crate::Error;
use bytes::{BufMut, BytesMut};
use fastrand::Rng;
use http::{
    HeaderValue, Request,
    header::{CONTENT_TYPE, TE},
};
use http_body_util::Full;
use stator_client::Address;

const PREFIX: &str = "stator-bench/";
/// The first key that sorts after all keys starting with `PREFIX`.
const PREFIX_END: &str = "stator-bench0";
/// Field numbers of `PutRequest` (key, value), `RangeRequest` (key, range_end, serializable) and `DeleteRangeRequest`
/// (key, range_end).
const KEY: u8 = 1;
const VALUE: u8 = 2;
const RANGE_END: u8 = 2;
const SERIALIZABLE: u8 = 7;
/// Field numbers of `TxnRequest` (success) and `RequestOp` (request_put).
const SUCCESS: u8 = 2;
const REQUEST_PUT: u8 = 2;

pub struct EtcdRequests {
    pub payloads: Payloads,
    pub item_bytes: usize,
    pub random: Rng,
}

impl EtcdRequests {
    pub fn prepare(&mut self, call: Call, address: &Address) -> Result<PreparedRequest<'static>, Error> {
        let mut message = BytesMut::with_capacity(self.item_bytes + 64);
        match call {
            Call::Put { key, .. } | Call::Update { key } => {
                self.put(key, &mut message);
                Ok(PreparedRequest { request: grpc("Put", &message, address)?, reply_bytes: 0..=usize::MAX })
            }
            Call::Get { key, read, found } => {
                bytes_field(KEY, key_of(key).as_bytes(), &mut message);
                if read == ReadConsistency::Eventual {
                    message.put_slice(&[SERIALIZABLE << 3, 1]);
                }
                let least = if found == Presence::Always { self.item_bytes } else { 0 };
                Ok(PreparedRequest { request: grpc("Range", &message, address)?, reply_bytes: least..=usize::MAX })
            }
            Call::Transact { keys } => self.transaction(keys, message, address),
            Call::TransactInCollection { collection, sorts } => {
                self.transaction(sorts.map(|sort| collection * COLLECTION_ITEMS + sort), message, address)
            }
            other => Err(Error::Arguments(format!("etcd does not support {other:?}"))),
        }
    }

    fn put(&mut self, key: u64, message: &mut BytesMut) {
        let key = key_of(key);
        bytes_field(KEY, key.as_bytes(), message);
        let value = self.payloads.random_slice(self.item_bytes.saturating_sub(key.len()), &mut self.random);
        bytes_field(VALUE, value.as_bytes(), message);
    }

    /// Builds an unconditional transaction that puts all `keys`.
    fn transaction(
        &mut self,
        keys: [u64; TRANSACTION_ITEMS],
        mut message: BytesMut,
        address: &Address,
    ) -> Result<PreparedRequest<'static>, Error> {
        for key in keys {
            let (mut put, mut operation) = (BytesMut::new(), BytesMut::new());
            self.put(key, &mut put);
            bytes_field(REQUEST_PUT, &put, &mut operation);
            bytes_field(SUCCESS, &operation, &mut message);
        }
        Ok(PreparedRequest { request: grpc("Txn", &message, address)?, reply_bytes: 0..=usize::MAX })
    }

    /// Builds a request that deletes all keys of the benchmark.
    pub fn clear(address: &Address) -> Result<PreparedRequest<'static>, Error> {
        let mut message = BytesMut::new();
        bytes_field(KEY, PREFIX.as_bytes(), &mut message);
        bytes_field(RANGE_END, PREFIX_END.as_bytes(), &mut message);
        Ok(PreparedRequest { request: grpc("DeleteRange", &message, address)?, reply_bytes: 0..=usize::MAX })
    }
}

fn key_of(number: u64) -> String {
    format!("{PREFIX}user{number:012}")
}

fn bytes_field(field: u8, bytes: &[u8], out: &mut BytesMut) {
    const LENGTH_DELIMITED: u8 = 2;
    out.put_u8(field << 3 | LENGTH_DELIMITED);
    let mut length = bytes.len();
    while length >= 0x80 {
        out.put_u8((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    out.put_u8(length as u8);
    out.put_slice(bytes);
}

/// Builds a gRPC request with one uncompressed, length-prefixed message.
fn grpc(method: &str, message: &[u8], address: &Address) -> Result<EncodedRequest<'static>, Error> {
    let mut body = BytesMut::with_capacity(message.len() + 5);
    body.put_u8(0);
    body.put_u32(message.len() as u32);
    body.put_slice(message);
    Request::post(format!("http://{address}/etcdserverpb.KV/{method}"))
        .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
        .header(TE, HeaderValue::from_static("trailers"))
        .body(Full::new(body.freeze()))
        .map(|request| EncodedRequest::Grpc(Box::new(request)))
        .map_err(|_| Error::Arguments(format!("the address {address} is not valid in a URL")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Table;
    use http_body_util::BodyExt;

    async fn bytes(call: Call) -> (String, Vec<u8>) {
        let mut requests = EtcdRequests { payloads: Payloads::new(300), item_bytes: 300, random: Rng::with_seed(1) };
        let address = Address::parse("127.0.0.1:2379").expect("valid address");
        let prepared = requests.prepare(call, &address).expect("etcd supports this call");
        let EncodedRequest::Grpc(request) = prepared.request else { panic!("expected a gRPC request for etcd") };
        let path = request.uri().path().to_owned();
        (path, request.into_body().collect().await.expect("whole").to_bytes().to_vec())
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
