use std::sync::Arc;

use aftercommit_core::driver::budget::Budget;
use proptest::prelude::*;

use super::*;
use crate::message::own;

fn frame(kind: u8, channel: u16, payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![kind];
    frame.extend(channel.to_be_bytes());
    frame.extend(u32::try_from(payload.len()).unwrap().to_be_bytes());
    frame.extend(payload);
    frame.push(0xce);
    frame
}

fn short(text: &[u8]) -> Vec<u8> {
    [&[u8::try_from(text.len()).unwrap()], text].concat()
}

fn long(content: &[u8]) -> Vec<u8> {
    [&u32::try_from(content.len()).unwrap().to_be_bytes()[..], content].concat()
}

fn deliver(tag: u64, routing_key: &[u8]) -> Vec<u8> {
    [&[0, 60, 0, 60][..], &short(b"tag"), &tag.to_be_bytes(), &[0], &short(b"ex"), &short(routing_key)]
        .concat()
}

fn returned() -> Vec<u8> {
    [&[0, 60, 0, 50, 1, 0x38][..], &short(b"NO_ROUTE"), &short(b"ex"), &short(b"rk")].concat()
}

/// A content header with the properties of these flags.
fn content(flags: u16, properties: &[u8]) -> Vec<u8> {
    [&[0, 60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1][..], &flags.to_be_bytes(), properties].concat()
}

const HEADERS: u16 = 1 << 13;
const MESSAGE_ID: u16 = 1 << 7;

/// The filter's output when the input is fed in chunks of this size.
fn filtered(bytes: &[u8], chunk: usize) -> (Vec<u8>, Arc<Captured>) {
    let captured = Arc::new(Captured::default());
    captured.set_budget(&Budget::new(Some(2), || {}));
    let mut filter = Filter::new(Arc::clone(&captured));
    let mut out = Vec::new();
    let mut buf = [0; 7];
    for chunk in bytes.chunks(chunk) {
        filter.feed(chunk).unwrap();
        loop {
            match filter.take(&mut buf) {
                0 => break,
                len => out.extend_from_slice(&buf[..len]),
            }
        }
    }
    (out, captured)
}

#[test]
fn valid_frames_pass_unchanged_at_any_chunk_size() {
    let bytes = [
        frame(1, 0, b"\0\x0a\0\x0aanything"),
        frame(8, 0, b""),
        frame(1, 3, &deliver(1, "schlüssel".as_bytes())),
        frame(2, 3, &content(HEADERS, &long(&[short(b"n"), b"S".to_vec(), long(b"\xff\xfe")].concat()))),
        frame(3, 3, b"\xff"),
        frame(2, 3, b"\0"),
    ]
    .concat();
    for chunk in 1..=bytes.len() {
        assert_eq!(filtered(&bytes, chunk).0, bytes, "in chunks of {chunk} bytes");
    }
}

#[test]
fn another_protocol_passes_unchanged() {
    assert_eq!(filtered(b"AMQP\x00\x01\x00\x00 and more", 3).0, b"AMQP\x00\x01\x00\x00 and more");
    assert_eq!(filtered(b"HTTP/1.1 400 Bad Request", 3).0, b"HTTP/1.1 400 Bad Request");
}

#[test]
fn invalid_utf8_is_replaced_and_the_raw_id_is_captured() {
    let headers = long(&[short(b"na\xffme"), b"t\x01".to_vec()].concat());
    let bytes = [
        frame(1, 1, &deliver(9, b"r\xffk")),
        frame(2, 1, &content(HEADERS | MESSAGE_ID, &[headers, short(b"id\xc3")].concat())),
    ]
    .concat();
    let (out, captured) = filtered(&bytes, 5);
    let sanitised: Vec<u8> =
        bytes.iter().map(|byte| if matches!(byte, 0xff | 0xc3) { b'?' } else { *byte }).collect();
    assert_eq!(out, sanitised);
    assert_eq!(captured.take_raw(1, 9).id.as_deref(), Some(&b"id\xc3"[..]));
    assert_eq!(captured.take_raw(1, 9).id, None);
}

#[test]
fn return_is_identified_only_by_its_nonce() {
    // An application header whose value looks like the nonce entry must not be mistaken for it.
    let decoy = [short(own::NONCE.as_bytes()), b"S".to_vec(), long(b"forged")].concat();
    let headers = |nonce: &[u8]| {
        long(
            &[
                short(b"a"),
                b"x".to_vec(),
                long(&decoy),
                short(own::NONCE.as_bytes()),
                b"S".to_vec(),
                long(nonce),
            ]
            .concat(),
        )
    };
    let bytes = [
        frame(1, 1, &returned()),
        frame(2, 1, &content(HEADERS, &headers(b"n-1"))),
        frame(3, 1, b"x"),
        // The same header on a delivery is not a return.
        frame(1, 1, &deliver(1, b"rk")),
        frame(2, 1, &content(HEADERS, &headers(b"n-2"))),
    ]
    .concat();
    let (out, captured) = filtered(&bytes, 64);
    assert_eq!(out, bytes);
    assert!(captured.take_returned("n-1"));
    assert!(
        !captured.take_returned("n-1") && !captured.take_returned("n-2") && !captured.take_returned("forged")
    );
}

#[test]
fn server_version_is_captured_from_connection_start() {
    let properties = [
        short(b"product"),
        b"S".to_vec(),
        long(b"RabbitMQ"),
        short(b"version"),
        b"S".to_vec(),
        long(b"3.10.8"),
    ];
    let start =
        [&[0, 10, 0, 10, 0, 9][..], &long(&properties.concat()), &long(b"PLAIN"), &long(b"en_US")].concat();
    let (_, captured) = filtered(&frame(1, 0, &start), 3);
    assert_eq!(captured.server_major(), Some(3));
    assert_eq!(Captured::default().server_major(), None);
}

#[test]
fn return_without_a_nonce_ends_the_connection() {
    let bytes = [frame(1, 1, &returned()), frame(2, 1, &content(MESSAGE_ID, &short(b"id")))].concat();
    assert!(Filter::new(Arc::default()).feed(&bytes).is_err());
}

fn nested(depth: usize, array: bool) -> Vec<u8> {
    let mut value = b"V".to_vec();
    for _ in 0..depth {
        value = if array {
            [b"A".to_vec(), long(&value)].concat()
        } else {
            [b"F".to_vec(), long(&[short(b""), value].concat())].concat()
        };
    }
    long(&[short(b"deep"), value].concat())
}

#[test]
fn excessive_nesting_becomes_bytes() {
    for array in [false, true] {
        for (depth, sanitised) in [(5, false), (63, false), (64, true), (20_000, true)] {
            let bytes =
                [frame(1, 1, &deliver(1, b"rk")), frame(2, 1, &content(HEADERS, &nested(depth, array)))]
                    .concat();
            let (out, _) = filtered(&bytes, 1000);
            let changed: Vec<_> = out.iter().zip(&bytes).filter(|(out, sent)| out != sent).collect();
            assert_eq!(out.len(), bytes.len());
            assert_eq!(changed.len(), usize::from(sanitised), "depth {depth}");
            assert!(changed.iter().all(|(out, _)| **out == b'x'));
        }
    }
}

#[test]
fn unreadable_nested_value_becomes_bytes() {
    for broken in [&b"Z"[..], b"S\0\0\0\x09x", b"\x05"] {
        let inner = [b"A".to_vec(), long(broken)].concat();
        let headers = long(&[short(b"n"), inner, short(b"after"), b"t\x01".to_vec()].concat());
        let bytes = [frame(1, 1, &deliver(1, b"rk")), frame(2, 1, &content(HEADERS, &headers))].concat();
        let (out, _) = filtered(&bytes, 1000);
        let changed: Vec<_> = out.iter().zip(&bytes).filter(|(out, sent)| out != sent).collect();
        assert_eq!(changed, [(&b'x', &b'A')], "{broken:?}");
    }
}

fn header_of_size(size: u64) -> Vec<u8> {
    frame(2, 1, &[&[0, 60, 0, 0][..], &size.to_be_bytes(), &[0, 0]].concat())
}

proptest! {
    #[test]
    fn large_body_is_captured_intact_and_lapin_gets_an_empty_one(size in 16_384_usize..40_000, part in 1000_usize..50_000, chunk in 1_usize..9000) {
        let body: Vec<u8> = (0..=250).cycle().take(size).collect();
        let (method, other) = (frame(1, 1, &deliver(7, b"rk")), frame(3, 2, b"another channel"));
        let mut bytes = [method.clone(), header_of_size(size as u64)].concat();
        let mut expected = method;
        for part in body.chunks(part) {
            bytes.extend([other.clone(), frame(3, 1, part)].concat());
            expected.extend([other.clone(), frame(8, 0, b"")].concat());
        }
        let (out, captured) = filtered(&bytes, chunk);
        prop_assert_eq!(out, [expected, header_of_size(0)].concat());
        prop_assert_eq!(captured.take_raw(1, 7).body.unwrap().load().unwrap(), body);
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic(size in any::<u64>(), start in 0_usize..3, noise in prop::collection::vec(prop_oneof![0_u8..4, any::<u8>()], 0..200)) {
        let captured = Arc::new(Captured::default());
        captured.set_budget(&Budget::new(Some(2), || {}));
        let valid = [frame(1, 1, &deliver(1, b"rk")), header_of_size(size)];
        let bytes = [valid[..start].concat(), noise].concat();
        let fed = Filter::new(captured).feed(&bytes);
        prop_assert!(fed.err().is_none_or(|error| error.kind() == std::io::ErrorKind::InvalidData));
        prop_assert!(parse_headers(&bytes).is_none_or(|(_, length)| length <= bytes.len()));
    }

    #[test]
    fn arbitrary_frames_keep_their_length(
        frames in prop::collection::vec(
            (prop::sample::select(vec![1_u8, 2, 3, 8]), 0_u16..2, prop::collection::vec(any::<u8>(), 0..60)),
            0..6,
        ),
        chunk in 1_usize..50,
    ) {
        let mut bytes = frame(1, 1, &deliver(1, b"rk"));
        for (kind, channel, payload) in &frames {
            let payload = if *kind == 2 { content(0xffff, payload) } else { payload.clone() };
            bytes.extend(frame(*kind, *channel, &payload));
        }
        prop_assert_eq!(filtered(&bytes, chunk).0.len(), bytes.len());
    }
}
