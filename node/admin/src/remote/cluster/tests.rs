use super::*;
use prost::Message;
use stator_proto::admin::{Balance, FailingFunction, Node, PartitionChange, Replica};

const DATA: &str = "/my data";

fn partition(id: u64, table: &str, first_token: u64, node: u64) -> Partition {
    let replicas = vec![Replica { node, lag: Some(0), ..Replica::default() }];
    Partition { id, table: table.to_owned(), first_token, leader: node, items: 1, replicas, ..Partition::default() }
}

fn table(name: &str, items: u64) -> Table {
    Table { name: name.to_owned(), items, bytes: 10 * items, ..Table::default() }
}

fn status() -> StatusReply {
    StatusReply {
        nodes: (1..=3).map(|id| Node { id, alive: true, ..Node::default() }).collect(),
        tables: vec![table("orders", 2), table("carts", 1), table("orders-old", 4), table("stator:logs", 8)],
        partitions: vec![
            partition(1, "", 0, 1),
            partition(2, "orders", 9, 1),
            partition(3, "orders/by-date", 0, 2),
            partition(4, "orders", 0, 2),
            partition(5, "carts", 0, 1),
            partition(6, "orders-old", 0, 1),
            Partition { retired: true, ..partition(7, "orders", 0, 1) },
        ],
        ..StatusReply::default()
    }
}

fn request(table: &str, node: u64, offset: u32, limit: u32) -> DescribeClusterRequest {
    DescribeClusterRequest { table: table.to_owned(), node, offset, limit }
}

#[test]
fn page_has_the_selected_partitions_in_order_and_only_their_tables() {
    let overview = Overview::new(status(), Path::new(DATA));
    let check = |request: DescribeClusterRequest, selected: u64, ids: &[u64], tables: &[&str]| {
        let reply = overview.page(&request, &BTreeSet::new());
        let status = reply.status.expect("the reply has a status");
        assert_eq!((reply.selected_partitions, reply.partitions, reply.tables), (selected, 6, 3), "{request:?}");
        assert_eq!(status.partitions.iter().map(|partition| partition.id).collect::<Vec<_>>(), ids, "{request:?}");
        assert_eq!(status.tables.iter().map(|table| table.name.as_str()).collect::<Vec<_>>(), tables, "{request:?}");
    };
    check(request("", 0, 0, 9), 6, &[5, 4, 2, 6, 3, 1], &["orders", "carts", "orders-old"]);
    check(request("", 0, 1, 2), 6, &[4, 2], &["orders"]);
    check(request("", 0, u32::MAX, u32::MAX), 6, &[], &[]);
    check(request("orders", 0, 0, 0), 3, &[], &["orders"]);
    check(request("orders", 2, 0, 9), 2, &[4, 3], &["orders"]);
    check(request("missing", 0, 0, 9), 0, &[], &[]);
}

#[test]
fn denied_table_is_left_out_of_the_totals_and_its_partitions_have_no_sizes() {
    let denied = BTreeSet::from(["orders".to_owned()]);
    let verifications = vec![Verification { table: "orders".to_owned(), ..Verification::default() }];
    let overview = Overview::new(StatusReply { verifications, ..status() }, Path::new(DATA));
    let reply = overview.page(&request("orders", 0, 0, 9), &denied);
    assert_eq!((reply.partitions, reply.tables, reply.items, reply.bytes), (6, 2, 5, 50));
    let status = reply.status.expect("the reply has a status");
    assert!(status.tables.is_empty() && status.verifications.is_empty());
    assert_eq!(status.partitions.iter().map(|partition| partition.items).collect::<Vec<_>>(), [0, 0, 0]);
}

#[test]
fn commands_in_warnings_do_not_name_the_data_directory() {
    let warnings = vec![format!("a problem: run {}", text::command("ca", Path::new(DATA)))];
    let overview = Overview::new(StatusReply { warnings, ..status() }, Path::new(DATA));
    assert_eq!(overview.health.warnings.last().map(String::as_str), Some("a problem: run `stator ca`"));
}

#[test]
fn reply_stays_small_when_every_table_of_a_large_cluster_has_problems() {
    let names = || (0..2_500).map(|number| format!("table-{number}"));
    let changes = names().map(|table| PartitionChange { table, ..PartitionChange::default() }).collect();
    let status = StatusReply {
        tables: names().map(|name| table(&name, 1)).collect(),
        partitions: names().zip(1..).map(|(name, id)| partition(id, &name, 0, 1)).collect(),
        verifications: names().map(|table| Verification { table, ..Verification::default() }).collect(),
        failing_functions: names().map(|table| FailingFunction { table, ..FailingFunction::default() }).collect(),
        warnings: names().collect(),
        without_majority: (0..=2_500).collect(),
        balance: Some(Balance { changes, ..Balance::default() }),
        ..status()
    };
    let reply = Overview::new(status, Path::new(DATA)).page(&request("", 0, 0, u32::MAX), &BTreeSet::new());
    assert!(reply.encoded_len() < 32 << 10, "{} bytes", reply.encoded_len());
    assert_eq!(reply.status.map(|status| status.partitions.len()), Some(PAGE_MAX));
    let health = reply.health.expect("the reply has a verdict");
    assert_eq!((health.state(), health.warnings.len()), (State::Unavailable, WARNINGS_MAX));
}
