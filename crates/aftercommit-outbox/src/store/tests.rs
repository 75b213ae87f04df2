use super::*;

#[test]
fn outgoing_message_carries_the_id_sequence_and_key() {
    let mut message = Message::new("{}").with_id("forged");
    message.aggregate_id = Some("order-1".into());
    let mut claimed = Claimed::new("1", Destination::new("orders"), message);
    claimed.sequence = Some(7);
    let sent = claimed.outgoing().message;
    assert_eq!(sent.id.as_deref(), Some(&b"1"[..]));
    assert_eq!(sent.headers.get(header::SEQUENCE).and_then(aftercommit_core::HeaderValue::as_i64), Some(7));
    assert_eq!(sent.key.as_deref(), Some(&b"order-1"[..]));
    claimed.message.key = Some("customer-1".into());
    assert_eq!(claimed.outgoing().message.key.as_deref(), Some(&b"customer-1"[..]));
}
