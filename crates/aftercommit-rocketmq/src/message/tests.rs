use std::io::Write as _;

use aftercommit_core::HeaderValue;
use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::client::Route;
use crate::client::proto::{self, message_type};
use crate::config::IdFrom;

fn send(kind: i32, message: &Message) -> Result<proto::Message, Unsendable> {
    outgoing("orders", "", &Route { types: vec![kind], brokers: Vec::new() }, message)
}

fn receive(wire: proto::Message) -> Incoming {
    incoming("orders", IdFrom::Auto, &mut Positions::default(), wire)
}

fn foreign(body: &[u8], system: proto::SystemProperties) -> proto::Message {
    let system_properties = Some(proto::SystemProperties { message_id: "01AB".to_owned(), ..system });
    proto::Message { system_properties, body: Bytes::copy_from_slice(body), ..proto::Message::default() }
}

fn compressed(body: &[u8]) -> proto::Message {
    foreign(body, proto::SystemProperties { body_encoding: proto::ENCODING_GZIP, ..Default::default() })
}

proptest! {
    #[test]
    fn any_message_is_sent_as_valid_text_and_received_unchanged(
        headers in prop::collection::btree_map("\\PC{0,4}|[\\x00-\\x1f]|__SHARDINGKEY|aftercommit-base64-0", any::<Vec<u8>>(), 0..4),
        id in any::<Option<Vec<u8>>>(),
        key in any::<Vec<u8>>(),
        body in prop::option::of(prop::collection::vec(any::<u8>(), 0..3)),
        kind in message_type::NORMAL..=message_type::FIFO,
    ) {
        let mut sent = Message::default().with_key(key);
        (sent.id, sent.body) = (id.map(Bytes::from), body.map(Bytes::from));
        sent.headers = headers.into_iter().map(|(name, value)| (name, HeaderValue::Text(value.into()))).collect();
        let wire = send(kind, &sent).unwrap();
        let system = wire.system_properties.clone().unwrap();
        let mut texts = wire.user_properties.iter().flat_map(|(name, value)| [name, value]).chain(&system.keys);
        prop_assert!(texts.all(|text| properties::is_plain(text)) && !wire.body.is_empty());
        prop_assert_eq!(system.message_group.is_some_and(|group| group.len() < 64), kind == message_type::FIFO);
        let mut received = receive(wire.clone()).message;
        received.headers.remove("messageId");
        prop_assert_eq!(
            (received.id, received.key, received.body, received.headers),
            (sent.id, sent.key, sent.body, sent.headers)
        );
    }
}

#[test]
fn keyless_group_of_a_fifo_topic_is_distinct_from_a_key_of_that_name() {
    for sent in [Message::new("x"), Message::new("x").with_key("aftercommit-keyless")] {
        assert_eq!(receive(send(message_type::FIFO, &sent).unwrap()).message.key, sent.key);
    }
}

#[test]
fn wrong_message_type_is_rejected_with_the_fix() {
    let plain = Message::new("x");
    for (kind, message, expected) in [
        (message_type::DELAY, &plain, "delivery_timestamp"),
        (message_type::TRANSACTION, &plain, "is TRANSACTION"),
        (message_type::NORMAL, &delayed(plain.clone(), Duration::ZERO), "to a DELAY topic"),
    ] {
        let error = send(kind, message).unwrap_err();
        assert!(matches!(&error, Unsendable::Invalid(reason) if reason.contains(expected)), "{error:?}");
    }
}

#[test]
fn copy_of_a_foreign_fifo_message_keeps_its_keys_and_gains_no_header() {
    let (keys, message_group) =
        (vec!["order-7".to_owned(), "paid".to_owned()], Some("customer-1".to_owned()));
    let mut wire = foreign(b"x", proto::SystemProperties { keys, message_group, ..Default::default() });
    wire.user_properties.insert("__SHARDINGKEY".to_owned(), "customer-1".to_owned());
    let strict = incoming("orders", IdFrom::Property, &mut Positions::default(), wire.clone());
    assert_eq!(strict.message.id, None, "keys are an id only on request");
    let first = incoming("orders", IdFrom::Key, &mut Positions::default(), wire).message;
    let mut copy = send(message_type::DELAY, &delayed(first, Duration::ZERO)).unwrap();
    copy.user_properties.insert(own::REDELIVERED.to_owned(), "true".to_owned());
    assert_eq!(copy.system_properties.as_ref().unwrap().message_group, None);
    let Incoming { message, is_redelivery, .. } =
        incoming("retry", IdFrom::Key, &mut Positions::default(), copy);
    assert_eq!((message.id, message.key), (Some("order-7 paid".into()), Some("customer-1".into())));
    assert!(is_redelivery && message.headers.is_empty(), "{:?}", message.headers);
}

#[test]
fn each_algorithm_is_decompressed_and_a_truncated_body_is_detected() {
    let plain = "order ".repeat(2000);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let mut lz4 = lz4::EncoderBuilder::new().build(Vec::new()).unwrap();
    gzip.write_all(plain.as_bytes()).and_then(|()| lz4.write_all(plain.as_bytes())).unwrap();
    let zlib = compression::compress(plain.as_bytes()).unwrap().to_vec();
    for body in [gzip.finish().unwrap(), lz4.finish().0, zlib, zstd::encode_all(plain.as_bytes(), 1).unwrap()]
    {
        let copy = send(message_type::NORMAL, &receive(compressed(&body)).message).unwrap();
        assert!(copy.body.len() < 200, "a copy is compressed again");
        assert_eq!(receive(copy).message.body.unwrap(), plain);

        let half = &body[..body.len() / 2];
        let truncated = receive(compressed(half));
        assert!(truncated.unreadable.is_some(), "{half:x?}");
        assert_eq!(send(message_type::NORMAL, &truncated.message).unwrap().body, half);
    }
}

#[test]
fn decompression_is_bounded() {
    let body = zstd::encode_all(&*vec![0; compression::MAX_DECOMPRESSED + 1], 1).unwrap();
    assert!(receive(compressed(&body)).unreadable.unwrap().contains("exceeds"));
}

#[test]
fn checksum_mismatch_marks_the_message_corrupt() {
    let checksum = "900150983CD24FB0D6963F7D28E17F72".to_owned();
    let body_digest = Some(proto::Digest { r#type: proto::DIGEST_TYPE_MD5, checksum });
    let system = proto::SystemProperties { body_digest, ..Default::default() };
    assert_eq!([b"abc", b"abd"].map(|body| receive(foreign(body, system.clone())).is_corrupt), [false, true]);
}

#[test]
fn delay_is_never_early_and_is_capped() {
    let delay = |after| {
        let before = now_millis();
        let message = delayed(Message::new("x"), after);
        let at = message.native.get(native::DELIVERY_TIMESTAMP).unwrap().as_i64().unwrap();
        (at - now_millis(), at - before)
    };
    let (min, max) = delay(Duration::from_secs(100));
    assert!(min <= 111_000 && max >= 101_000, "{min}..{max}");
    assert!(delay(Duration::MAX).0 <= millis(MAX_DELAY));
}

#[test]
fn retry_has_a_new_broker_id_but_exposes_the_original_ids() {
    let original = receive(foreign(b"x", proto::SystemProperties::default())).message;
    let [first, second] = [(); 2].map(|()| {
        let wire = send(message_type::DELAY, &delayed(original.clone(), Duration::ZERO)).unwrap();
        let Incoming { message, receipt, .. } = receive(wire);
        assert_eq!(message.id.as_ref().unwrap(), original.id.as_ref().unwrap());
        assert_eq!(message.native.get(native::MESSAGE_ID), original.native.get(native::MESSAGE_ID));
        receipt.message_id
    });
    assert_ne!(first, second);
}
