use super::*;

/// Has only the required methods.
struct Minimal;

#[async_trait]
impl OutboxStore for Minimal {
    type Connection = Vec<Event>;

    fn product(&self) -> &'static str {
        "minimal"
    }

    async fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }

    async fn append(&self, db: &mut Vec<Event>, events: &[Event]) -> Result<(), StoreError> {
        db.extend_from_slice(events);
        Ok(())
    }

    async fn claim(&self, _: &Token, _: Duration, _: &ClaimRequest<'_>) -> Result<Vec<Claimed>, StoreError> {
        Ok(Vec::new())
    }

    async fn renew(&self, _: &Token, _: &[&str], _: Duration) -> Result<usize, StoreError> {
        Ok(0)
    }

    async fn complete(&self, _: &Token, _: &[&str]) -> Result<usize, StoreError> {
        Ok(0)
    }

    async fn put_back(&self, _: &Token, _: &[Unsent]) -> Result<usize, StoreError> {
        Ok(0)
    }

    async fn prune(&self, _: Duration, _: usize) -> Result<usize, StoreError> {
        Ok(0)
    }

    async fn backlog(&self) -> Result<Backlog, StoreError> {
        Ok(Backlog::default())
    }
}

#[test]
fn store_that_cannot_schedule_refuses_and_appends_nothing() {
    use futures_util::FutureExt as _;
    let mut db = Vec::new();
    let event = Event::new(Destination::new("orders"), Message::new("{}").with_id("1"));
    let scheduled =
        Minimal.schedule(&mut db, &[event.unwrap()], SystemTime::UNIX_EPOCH).now_or_never().unwrap();
    let cancelled = Minimal.cancel(&mut db, "1").now_or_never().unwrap();
    for error in [scheduled.unwrap_err(), cancelled.unwrap_err()] {
        assert!(error.fault() == Fault::Refused && error.to_string().contains("cannot schedule"), "{error}");
    }
    assert!(db.is_empty());
}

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
