use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::driver::identity::{Resolved, position};
use aftercommit_core::{IdPolicy, Origin};

use super::*;
use crate::config::IdFrom;
use crate::message::incoming;

/// A record as the proxy delivers it. Without `id`, it substitutes the broker's address and the offset.
fn record(id: Option<&str>, offset: i64) -> proto::Message {
    let system = proto::SystemProperties {
        message_id: id.map_or_else(|| format!("7F00000100002A9F{offset:016X}"), str::to_owned),
        receipt_handle: format!("0 1 10000 6 0 broker-a 0 {offset} {offset}"),
        born_timestamp: Some(Duration::from_secs(1).into()),
        queue_offset: offset,
        delivery_attempt: 1,
        ..Default::default()
    };
    proto::Message { system_properties: Some(system), body: "x".into(), ..Default::default() }
}

fn system(wire: &mut proto::Message) -> &mut proto::SystemProperties {
    wire.system_properties.as_mut().unwrap()
}

/// The ids that one feed assigns.
fn ids<const N: usize>(records: [proto::Message; N]) -> [String; N] {
    let mut positions = Positions::default();
    records.map(|wire| {
        let message = incoming("orders", IdFrom::default(), &mut positions, wire).message;
        assert_eq!(message.id, message.origin.position.clone().map(Into::into));
        message.origin.position.unwrap()
    })
}

#[test]
fn stored_id_format_is_stable() {
    assert_eq!(
        ids([record(Some("AB"), 1), record(None, 2)]),
        ["AB-2010fd4846a6c7e23f1fdceb18a030d0", "1000-d693c9469889d64b46e2d303ff250db0"]
    );
}

#[test]
fn members_that_differ_in_any_part_have_different_ids_in_any_process() {
    let changes: [fn(&mut proto::Message); 7] = [
        |_| {},
        |wire| wire.body = "y".into(),
        |wire| system(wire).tag = Some("a".into()),
        |wire| system(wire).keys = vec!["a".into()],
        |wire| system(wire).message_group = Some("a".into()),
        |wire| wire.user_properties = [("a".into(), "bc".into())].into(),
        |wire| wire.user_properties = [("ab".into(), "c".into())].into(),
    ];
    for id in [Some("AB"), None] {
        let found = changes.map(|change| {
            let mut wire = record(id, 1);
            change(&mut wire);
            ids([wire])
        });
        assert_eq!(HashSet::from(found).len(), changes.len());
    }
}

#[test]
fn redelivery_keeps_the_id() {
    for id in [Some("AB"), None] {
        let mut copy = record(id, 9);
        system(&mut copy).delivery_attempt = 2;
        copy.user_properties.insert("ORIGIN_GROUP".into(), "g".into());
        let [first, second] = ids([record(id, 1), copy]);
        assert_eq!(first, second);
    }
}

#[test]
fn resend_keeps_the_id() {
    let mut resent = record(Some("AB"), 2);
    system(&mut resent).born_timestamp = Some(Duration::from_secs(4).into());
    resent.user_properties.insert("traceparent".into(), "another span".into());
    let grpc = "01".repeat(17);
    for pair in [[record(Some("AB"), 1), resent], [1, 2].map(|offset| record(Some(&grpc), offset))] {
        let [first, second] = ids(pair);
        assert_eq!(first, second);
    }
}

#[test]
fn identical_members_are_numbered() {
    for id in [Some("AB"), None] {
        let found = ids([1, 2, 3, 2].map(|offset| record(id, offset)));
        assert_eq!(found, ["", "-2", "-3", "-2"].map(|suffix| format!("{}{suffix}", found[0])));
    }
}

/// What one feed concludes from the last of these polls.
fn conclusions(polls: &[&[proto::Message]]) -> Vec<Identical> {
    let (mut positions, mut members) = (Positions::default(), Vec::new());
    for poll in polls {
        let poll = Vec::from_iter(
            poll.iter().map(|wire| incoming("orders", IdFrom::default(), &mut positions, wire.clone())),
        );
        members = positions.members(&Vec::from_iter(poll.iter().map(|received| &received.sighting)));
    }
    members.into_iter().map(|member| member.unwrap().identical).collect()
}

fn member(id: Option<&str>, offset: i64, body: &'static str) -> proto::Message {
    proto::Message { body: body.into(), ..record(id, offset) }
}

#[test]
fn identical_members_are_seen_within_and_across_polls() {
    use Identical::{Possible, Seen};
    for id in [Some("AB"), None] {
        let batch = [member(id, 1, "a"), member(id, 2, "b"), member(id, 3, "a")];
        assert_eq!(conclusions(&[&batch]), [Seen, Possible, Seen]);
        assert_eq!(conclusions(&[&batch[..2], &batch[2..]]), [Seen]);
    }
}

#[test]
fn only_a_batch_at_the_edge_of_a_poll_may_have_unseen_members() {
    use Identical::{NotSeen, Possible};
    let (ab, cd, ef) = (Some("AB"), Some("CD"), Some("EF"));
    let poll =
        [member(ab, 1, "a"), member(cd, 2, "a"), member(cd, 3, "b"), member(ef, 4, "a"), member(ef, 5, "b")];
    assert_eq!(conclusions(&[&poll]), [Possible, NotSeen, NotSeen, Possible, Possible]);
    assert_eq!(conclusions(&[&poll[..2]]), [NotSeen; 2], "nothing shows that the producer sends batches");
    assert_eq!(conclusions(&[&[record(None, 1)]]), [Possible], "only a batch member has no id");
}

#[test]
fn copies_are_identical_members_only_if_they_have_the_same_attempt() {
    let copy = |offset, attempt| {
        let mut wire = record(Some("AB"), offset);
        system(&mut wire).delivery_attempt = attempt;
        wire
    };
    assert_eq!(conclusions(&[&[record(Some("AB"), 1), copy(1, 2), copy(2, 3)]]), [Identical::NotSeen; 3]);
    assert_eq!(conclusions(&[&[copy(1, 2), copy(2, 2)]]), [Identical::Seen; 2]);
}

#[test]
fn orderly_group_identifies_a_record_without_an_id_by_its_offset() {
    let mut wire = record(None, 17);
    system(&mut wire).receipt_handle = "0 1 10000 999 0 broker-a 0 3 17".into();
    assert_eq!(ids([wire]), ["7F00000100002A9F0000000000000011"]);
}

#[test]
fn position_id_of_the_earlier_release_is_a_former_id() {
    let mut released = Message::new("x");
    released.origin = Origin { position: Some("AB".into()), ..Origin::new("orders") };
    let received = incoming("orders", IdFrom::default(), &mut Positions::default(), record(Some("AB"), 1));
    let former: Vec<_> = position::former_ids(&received.message).into_iter().map(Resolved::Own).collect();
    assert_eq!(former, [IdPolicy::position().resolve(&released).unwrap()]);
}
