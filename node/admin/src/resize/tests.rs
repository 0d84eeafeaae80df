use super::selection::{Goal, Subject, move_towards};
use stator_catalog::{
    Catalog, Change, KeySpan, Member, PartitionDescription, Role,
    testing::{cluster, done, spec},
};
use stator_item::{KeyPart, NodeId, PartitionId, ReplicaId, TableId, Token};
use stator_proto::admin::{PartitionKey, split_table_request::Selection};

/// Returns a catalog with the table `t`, and the ids of the table's partitions in token order.
fn table_with(partitions: u64) -> (Catalog, Subject, Vec<PartitionId>) {
    let (mut catalog, table) = (cluster(3), Box::new(spec("t")));
    done(&mut catalog, Change::CreateTable { table, partitions: Some(partitions), tables_max: None, avoid: vec![] });
    let subject = Subject::find(&catalog, "t", "").expect("the table exists");
    let ids = catalog.routing().partitions(subject.id).map(|partition| partition.id).collect();
    (catalog, subject, ids)
}

#[test]
fn goal_selects_the_next_sources_until_the_count_is_reached() {
    let (catalog, subject, ids) = table_with(4);
    let sources = |goal: Goal| -> Vec<PartitionId> {
        goal.sources(&catalog, &subject).expect("the goal is valid").iter().map(|source| source.id).collect()
    };
    assert_eq!(sources(Goal::SplitTo(5)), ids[..1]);
    assert_eq!(sources(Goal::MergeTo(3)), ids[..2]);
    assert!(sources(Goal::SplitTo(4)).is_empty() && sources(Goal::MergeTo(4)).is_empty());
    assert_eq!(sources(Goal::Split(ids[2])), ids[2..3]);
    assert_eq!(sources(Goal::SplitOwnerOf(Token::MAX)), ids[3..]);
    assert_eq!(sources(Goal::Merge(ids[1])), ids[1..3]);
    assert_eq!(sources(Goal::Merge(ids[3])), ids[2..]);
    assert!(Goal::Split(PartitionId::CATALOG).sources(&catalog, &subject).is_err());
}

#[test]
fn split_by_key_uses_the_token_of_the_key_and_rejects_invalid_values() {
    let (catalog, subject, _) = table_with(1);
    let goal = |values: &[&str]| {
        let key = PartitionKey { values: values.iter().map(|value| (*value).to_owned()).collect() };
        Goal::split(&catalog, &subject, Some(Selection::Key(key))).ok()
    };
    assert_eq!(goal(&["a"]), Some(Goal::SplitOwnerOf(Token::of(&KeyPart::String("a".into())))));
    assert_eq!([goal(&[]), goal(&[""]), goal(&["a", "b"])], [None; 3]);
}

#[test]
fn middle_of_a_range_leaves_tokens_on_both_sides() {
    assert_eq!(KeySpan::ALL.middle(), Some(Token(1 << 63).start()));
    assert_eq!(KeySpan::of_tokens(Token(u64::MAX - 1), Token::MAX).middle(), Some(Token::MAX.start()));
}

#[test]
fn move_before_a_merge_exchanges_one_replica_at_a_time() {
    let on = |nodes: [u64; 3]| PartitionDescription {
        id: PartitionId(1),
        table: TableId(1),
        span: KeySpan::ALL,
        epoch: 1,
        members: nodes.map(|id| Member { replica: ReplicaId(id), node: NodeId(id), role: Role::Voter }).to_vec(),
    };
    let catalog = stator_catalog::testing::cluster(5);
    let proposal = move_towards(&catalog, &on([1, 4, 5]), &on([1, 2, 3])).expect("two replicas are on other nodes");
    assert_eq!(proposal.keep.iter().map(|member| member.node.0).collect::<Vec<_>>(), [1, 5]);
    assert_eq!(proposal.add, [(NodeId(2), Role::Voter)]);
    assert_eq!(move_towards(&catalog, &on([3, 2, 1]), &on([1, 2, 3])), None);
}
