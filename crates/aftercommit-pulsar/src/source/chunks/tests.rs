use proptest::prelude::*;
use pulsar::Payload;
use pulsar::consumer::data::MessageData;
use pulsar::proto::MessageIdData;

use super::*;

/// Adds one byte of `body` as a chunk. All messages share a `uuid`, as after a producer's restart.
fn add(chunks: &Chunks, entry: u64, published: u64, body: &str, index: usize) -> Option<(u64, String)> {
    let length = Some(i32::try_from(body.len()).unwrap());
    let metadata = MessageMetadata {
        uuid: Some("producer-0".to_owned()),
        publish_time: published,
        num_chunks_from_msg: length,
        total_chunk_msg_size: length,
        chunk_id: Some(index.try_into().unwrap()),
        ..Default::default()
    };
    let id = MessageData { id: MessageIdData { entry_id: entry, ..Default::default() }, batch_size: None };
    let chunk = Message::new("orders", id, Payload { metadata, data: body[index..=index].trim().into() });
    let whole = chunks.assemble(chunk, &Budget::new(None, || {})).unwrap()?;
    Some((whole.message_id().entry_id, String::from_utf8(whole.payload.data).unwrap()))
}

fn settle(chunks: &Chunks, positions: &[u64]) -> Vec<u64> {
    let entries = chunks.settle(positions.iter().map(|&entry| EntryId { ledger: 0, entry }));
    entries.iter().map(|id| id.entry).collect()
}

proptest! {
    #[test]
    fn interleaved_and_redelivered_chunks_yield_each_message_once(
        entries in Just((0..6_u8).chain(0..6).collect::<Vec<_>>()).prop_shuffle(),
    ) {
        let chunks = Chunks::default();
        let receive = |entry: u8| {
            add(&chunks, entry.into(), (entry % 2).into(), ["abc", "xyz"][usize::from(entry % 2)], (entry / 2).into())
        };
        let mut whole: Vec<_> = entries.into_iter().filter_map(receive).collect();
        whole.sort();
        prop_assert_eq!(whole, [(0, "abc".to_owned()), (1, "xyz".to_owned())]);
        prop_assert_eq!(settle(&chunks, &[1]), [5, 3, 1]);
        prop_assert_eq!(settle(&chunks, &[0, 9]), [4, 2, 0, 9]);
        prop_assert!(!chunks.has_incomplete());
    }
}

#[test]
fn resent_chunks_are_acknowledged_only_once_their_message_is_settled() {
    let chunks = Chunks::default();
    let whole =
        (0..).zip([0, 1, 0, 1, 2, 2]).filter_map(|(entry, index)| add(&chunks, entry, 0, "abc", index));
    assert_eq!(whole.collect::<Vec<_>>(), [(0, "abc".to_owned())]);
    assert!(settle(&chunks, &[]).is_empty());
    assert_eq!(settle(&chunks, &[0]), [5, 4, 3, 2, 1, 0]);
    assert_eq!(add(&chunks, 6, 0, "abc", 2), None);
    assert_eq!(settle(&chunks, &[]), [6]);
}

#[test]
fn second_message_with_the_same_metadata_is_delivered() {
    let chunks = Chunks::default();
    for (entry, body) in [(0, "ab"), (2, "xy")] {
        assert_eq!(add(&chunks, entry, 0, body, 0), None);
        assert_eq!(add(&chunks, entry + 1, 0, body, 1), Some((entry, body.to_owned())));
    }
}

#[test]
fn message_shorter_than_its_stated_size_is_not_delivered() {
    let chunks = Chunks::default();
    assert_eq!((add(&chunks, 0, 0, "a ", 0), add(&chunks, 1, 0, "a ", 1)), (None, None));
    assert!(chunks.has_incomplete());
}

#[test]
fn incomplete_messages_are_bounded_and_never_acknowledged() {
    let chunks = Chunks::default();
    for entry in 0..1100 {
        assert_eq!(add(&chunks, entry, entry, "ab", 0), None);
    }
    assert_eq!(chunks.0.lock().incomplete.len(), MAX_TRACKED);
    chunks.forget_before(EntryId { ledger: 0, entry: 1099 });
    assert_eq!(chunks.0.lock().incomplete.len(), 1);
    assert!(settle(&chunks, &[]).is_empty());
}
