//! Appended events commit with their transaction and are returned unchanged.

use aftercommit_core::{Destination, Fault, HeaderValue, Headers, Message};
use aftercommit_outbox::{Event, OutboxStore};
use time::OffsetDateTime;

use crate::case::cases;
use crate::outbox::context::{Case, TestContext, TestResult, ensure, event, sequenced};

cases! { <S: OutboxStore> "append":
    event_commits_and_rolls_back_with_its_transaction,
    append_outside_a_transaction_is_refused,
    every_field_survives_a_round_trip,
    empty_and_large_batches_are_appended,
    duplicate_id_is_refused,
    duplicate_sequence_number_is_refused,
    externally_inserted_row_is_claimed_as_an_event,
}

async fn event_commits_and_rolls_back_with_its_transaction<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.write(&[event("undone")?], false).await?;
    ctx.commit(&[event("kept")?]).await?;
    ctx.claim(10).await?.expect(&["kept"])
}

async fn append_outside_a_transaction_is_refused<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut writer = ctx.sandbox.writer(false).await?;
    let result = ctx.store.append(writer.connection(), &[event("1")?]).await;
    let fault = result.err().map(|error| error.fault());
    ensure!(fault == Some(Fault::Refused), "append outside a transaction returned {fault:?}");
    ctx.claim(10).await?.expect(&[])
}

async fn every_field_survives_a_round_trip<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut full = Message::new(&b"{\"nul\":\"\\u0000\"}\0\xff"[..]).with_id("1").with_type("order.created");
    full.schema_version = Some("1".into());
    full.aggregate_id = Some("order-1".into());
    full.trace_id = Some("trace-1".into());
    full.correlation_id = Some("conversation-1".into());
    full.occurred_at = Some(OffsetDateTime::from_unix_timestamp_nanos(1_700_000_000_123_000_000)?);
    full.key = Some((&b"\0\xfe"[..]).into());
    full.headers.append("retries", HeaderValue::U16(3));
    full.headers.append("note", "a\0b");
    full.headers.append("note", HeaderValue::List(vec![HeaderValue::Null]));
    full.native.append("content_type", "application/json");
    let mut empty = Message::new("").with_id("2");
    empty.headers = Headers::new();
    let mut absent = empty.clone().with_id("3");
    absent.body = None;
    let to = Destination::new("orders").with_routing_key("order.created");
    let sent = [full, empty, absent];
    let events: Result<Vec<_>, _> = sent.iter().map(|m| Event::new(to.clone(), m.clone())).collect();
    ctx.commit(&events?).await?;
    let held = ctx.claim(10).await?;
    held.expect(&["1", "2", "3"])?;
    for (event, sent) in held.events.iter().zip(&sent) {
        let outgoing = event.outgoing();
        let mut found = outgoing.message;
        ensure!(outgoing.destination == to, "{to} became {}", outgoing.destination);
        if sent.occurred_at.is_none() {
            ensure!(found.occurred_at.take().is_some(), "occurred_at was not given a default");
        }
        ensure!(format!("{found:?}") == format!("{sent:?}"), "{sent:?} became {found:?}");
    }
    Ok(())
}

async fn empty_and_large_batches_are_appended<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[]).await?;
    let ids: Vec<_> = (0..5000).map(|number| format!("{number:04}")).collect();
    let events: Result<Vec<_>, _> = ids.iter().map(|id| event(id)).collect();
    ctx.commit(&events?).await?;
    let held = ctx.claim(10_000).await?;
    held.expect(&ids.iter().map(String::as_str).collect::<Vec<_>>())?;
    let completed = ctx.complete(&held).await?;
    ensure!(completed == 5000, "{completed} of 5000 were completed");
    Ok(())
}

async fn duplicate_id_is_refused<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?]).await?;
    for id in ["1", "2"] {
        let mut writer = ctx.sandbox.writer(true).await?;
        let result = ctx.store.append(writer.connection(), &[event(id)?]).await;
        let refused = result.as_ref().is_err_and(|error| error.fault() == Fault::Refused);
        ensure!(refused == (id == "1"), "appending {id} returned {result:?}");
        writer.end(!refused).await?;
    }
    ctx.claim(10).await?.expect(&["1", "2"])
}

async fn duplicate_sequence_number_is_refused<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[sequenced("order-", 1)?]).await?;
    let mut message = sequenced("order-", 1)?.message().clone();
    message.id = Some("another".into());
    let second = Event::new(Destination::new("orders"), message)?.with_sequence(1)?;
    let result = ctx.commit(&[second]).await;
    ensure!(result.is_err(), "a duplicate sequence number was accepted");
    Ok(())
}

async fn externally_inserted_row_is_claimed_as_an_event<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.sandbox.insert("orders", "{\"a\":1}", "{\"tenant\":\"a\",\"retries\":3}").await?;
    let held = ctx.claim(10).await?;
    let [event] = &held.events[..] else { return Err(format!("{} were claimed", held.events.len()).into()) };
    let sent = event.outgoing();
    ensure!(!event.id.is_empty() && sent.message.id.is_some(), "no id was generated: {event:?}");
    ensure!(sent.destination.name == "orders", "unexpected destination {}", sent.destination);
    ensure!(sent.message.body.as_deref() == Some(b"{\"a\":1}"), "unexpected body {:?}", sent.message.body);
    let headers = &sent.message.headers;
    let found = (headers.get("tenant").and_then(HeaderValue::as_str), headers.get("retries"));
    ensure!(found == (Some("a"), Some(&HeaderValue::I64(3))), "unexpected headers {headers:?}");
    let completed = ctx.complete(&held).await?;
    ensure!(completed == 1, "the event was not completed");
    Ok(())
}
