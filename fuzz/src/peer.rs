//! Fuzz targets for messages from other nodes.

use prost::Message;
use stator_catalog::{
    Change, LinkOrigin, LinkedRegion, RegionChange,
    sync::{Changes, Download, Piece},
    testing::{cluster, done, step_at},
};
use stator_format::{decode, encode};
use stator_iam::replication::{self, Operation, Replication, ReplicationChange, VersionVector};
use stator_item::RegionId;
use stator_proto::{join::JoinRequest, link::Batch};

/// Fuzzes messages between nodes: batches of frames, the Raft messages inside them, join requests, updates of the
/// catalog, pages of IAM changes, and messages between regions.
pub fn frame(input: &[u8]) {
    catalog_update(input);
    iam_page(input);
    region_message(input);
    stator_consensus::fuzz::read_message(input);
    if let Ok(batch) = Batch::decode(input) {
        assert_eq!(
            Batch::decode(&batch.encode_to_vec()[..]),
            Ok(batch.clone()),
            "the batch changed in an encoding round trip"
        );
        batch.frames.iter().for_each(|frame| stator_consensus::fuzz::read_message(&frame.body));
    }
    if let Ok(request) = JoinRequest::decode(input) {
        assert_eq!(JoinRequest::decode(&request.encode_to_vec()[..]), Ok(request.clone()));
    }
}

/// Decodes another region's IAM registers, and merges them into a catalog as one page.
fn iam_page(input: &[u8]) {
    let Ok(theirs) = decode::<Replication>(input) else { return };
    assert_eq!(decode(&encode(&theirs, 0)).as_ref(), Ok(&theirs));
    stator_iam::register();
    let (mut catalog, peer) = (cluster(1), 2_u128 << 96);
    let adoption = stator_iam::adoption(&catalog, Vec::new, 1).expect("this is the first adoption");
    done(&mut catalog, adoption.into());
    let (id, name, ca_pem) = (RegionId::of_cluster(peer), "peer".to_owned(), String::new());
    let region = LinkedRegion { id, cluster_id: peer, name, ca_pem, ca_version: 0, contacts: Vec::new(), linked_ms: 0 };
    let account_id = catalog.identity().expect("the cluster is bootstrapped").account_id.clone();
    let link = RegionChange::Link { regions: vec![region], account_id, by: LinkOrigin::Operator };
    done(&mut catalog, Change::Region(Box::new(link)));
    let page = theirs.page(&VersionVector::default(), None, usize::MAX);
    let receive = Operation::Receive { peer, transfer: 1, base: Some(VersionVector::default()), page };
    for operation in [Operation::AddPeer(peer), receive, Operation::Record] {
        _ = step_at(&mut catalog, ReplicationChange { writer: 1, operation }, 1_000);
    }
    std::hint::black_box((replication::warnings(&catalog), replication::differences(&catalog)));
}

fn region_message(input: &[u8]) {
    if let Ok(message) = decode::<stator_global_tables_service::Message>(input) {
        assert_eq!(decode(&encode(&message, 0)).as_ref(), Ok(&message));
    }
    if let Ok(answer) = decode::<stator_global_tables_service::Answer>(input) {
        assert_eq!(decode(&encode(&answer, 0)).as_ref(), Ok(&answer));
    }
}

fn catalog_update(input: &[u8]) {
    if let Ok(changes) = decode::<Changes>(input) {
        assert_eq!(decode(&encode(&changes, 0)).as_ref(), Ok(&changes));
        changes.entries.iter().for_each(|entry| crate::disk::entry(entry));
    }
    if let Ok(piece) = decode::<Piece>(input) {
        assert_eq!(decode(&encode(&piece, 0)).as_ref(), Ok(&piece));
        _ = Download::start(&piece).and_then(Download::finish);
    }
}
