//! Tests of the order within groups.

use super::*;

#[test]
fn group_has_one_batch_in_flight_and_does_not_hold_back_other_groups() {
    let mut queue = Fixture::new(settings());
    queue.append([grouped("a", "a1"), grouped("b", "b1"), grouped("a", "a2"), grouped("a", "a3")]).unwrap();
    let batch = queue.receive(Mode::Pull, 2);
    assert_eq!(queue.bodies(&batch), ["a1", "a2"]);
    assert!(queue.settle(&batch[1], Action::Delete));
    assert_eq!(queue.receive_bodies(10), ["b1"]);
    assert!(queue.settle(&batch[0], Action::Delete));
    assert_eq!(queue.receive_bodies(10), ["a3"]);
}

#[test]
fn group_retries_its_remaining_messages_in_order_after_the_last_claim_ends() {
    let mut queue = Fixture::new(settings());
    queue.append(["1", "2", "3", "4"].map(|body| grouped("g", body))).unwrap();
    let batch = queue.receive(Mode::Pull, 3);
    assert!(queue.settle(&batch[1], Action::Delete) && queue.settle(&batch[0], RELEASE));
    assert_eq!(queue.receive_bodies(10), NOTHING);
    queue.now_ms += TIMEOUT_MS;
    assert_eq!(queue.receive_bodies(10), ["1", "3", "4"]);
}

#[test]
fn old_receiver_cannot_extend_its_claim_after_a_smaller_batch_took_over_the_group() {
    let mut queue = Fixture::new(settings());
    queue.append([grouped("g", "1"), grouped("g", "2")]).unwrap();
    let old = queue.receive(Mode::Pull, 2);
    queue.now_ms += TIMEOUT_MS;
    assert_eq!(queue.receive_bodies(1), ["1"]);
    assert!(!queue.settle(&old[1], Action::Reschedule(DueTime::After(TIMEOUT_MS))));
    assert!(queue.settle(&old[1], Action::Delete));
}

#[test]
fn delayed_message_holds_back_the_later_messages_of_its_group() {
    let mut queue = Fixture::new(settings());
    let delayed = message_to("2", [delivery(Mode::Pull, Some("g"), 500)]);
    queue.append([grouped("g", "1"), delayed, grouped("g", "3")]).unwrap();
    let batch = queue.receive(Mode::Pull, 10);
    assert_eq!(queue.bodies(&batch), ["1"]);
    assert!(queue.settle(&batch[0], Action::Delete));
    queue.now_ms += 500;
    assert_eq!(queue.receive_bodies(10), ["2", "3"]);
}

#[test]
fn claim_by_number_cannot_take_a_message_out_of_its_group() {
    let mut queue = Fixture::new(settings());
    queue.append([grouped("g", "1"), grouped("g", "2")]).unwrap();
    assert_eq!(
        queue.claim(Claim { candidates: vec![Candidate::Delivery(FIRST + 3)], ..queue.plan_claim(Mode::Pull, 1) }),
        []
    );
}

#[test]
fn dead_letter_unblocks_its_group() {
    let mut queue = Fixture::new(dead_letters_after(1));
    queue.append([grouped("g", "1"), grouped("g", "2")]).unwrap();
    assert_eq!(queue.receive_bodies(1), ["1"]);
    queue.now_ms += TIMEOUT_MS;
    assert_eq!(queue.receive_bodies(1), ["2"]);
    let dead = queue.receive(Mode::Push, 10);
    assert_eq!(queue.bodies(&dead), ["1"]);
}

#[test]
fn claim_takes_a_limited_batch_from_one_group() {
    let mut queue = Fixture::new(settings());
    queue.append(vec![grouped("g", "a"); GROUP_BATCH_MAX + 1]).unwrap();
    assert_eq!(queue.receive(Mode::Pull, BATCH_MAX as u32).len(), GROUP_BATCH_MAX);
}

#[test]
fn append_whose_group_rows_would_not_fit_in_a_raft_entry_is_refused() {
    let message = |groups: std::ops::Range<usize>, target_bytes: usize| {
        let deliveries = groups.map(|number| NewDelivery {
            group: Some(format!("{number:01024}").into()),
            target: vec![0; target_bytes].into(),
            ..delivery(Mode::Push, None, 0)
        });
        message_to("a", Vec::from_iter(deliveries))
    };
    let mut topic = Fixture::new(settings());
    topic.append([message(0..1_650, NAME_BYTES_MAX)]).unwrap();
    topic.append([message(1_650..3_300, NAME_BYTES_MAX)]).unwrap();
    let refusal = topic.append([message(0..3_300, 0)]).unwrap_err();
    assert!(refusal.to_string().contains("changed rows"), "{refusal}");
}
