//! Every committed event is published, in order within its aggregate.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use aftercommit_core::{BoxError, Message};
use aftercommit_outbox::{Event, Order, Orders, OutboxStore};

use crate::faults::{Fault, FaultyOutbox, Script, Seam, Side};
use crate::inbox::case::cases;
use crate::inbox::id;
use crate::relay::context::{TestContext, TestResult, ensure, event, fast_relay};

cases! { "order" where OutboxStore:
    published_events_reach_the_queue_once,
    events_are_published_in_any_commit_order & parallel,
    two_relays_keep_the_order_of_each_aggregate,
    partition_order_keeps_each_aggregate_in_sequence,
    two_relays_publish_unsequenced_events_in_insertion_order,
    mixed_aggregate_keeps_its_order_after_refusals,
    aggregate_order_survives_a_freeze_a_refusal_and_a_crash,
}

/// A lease that cannot expire during the test, even on a busy machine.
const HOUR: Duration = Duration::from_secs(3600);

async fn published_events_reach_the_queue_once<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write_ids(0..50).await?;
    let relay = ctx.start(ctx.relay().await?).await?;
    ctx.until_published().await?;
    ctx.write_ids(50..60).await?;
    relay.running.wake();
    ctx.until_published().await?;
    ctx.stop(relay).await?;
    ctx.expect_received_once(0..60).await
}

/// Fifty writers hold transactions open for different times, some roll back, and the relay is replaced meanwhile.
async fn events_are_published_in_any_commit_order<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let first = ctx.start(ctx.relay().await?).await?;
    let store = ctx.database.store().await?;
    let writers = (0..50_usize).map(|number| {
        let (ctx, store) = (&ctx, &store);
        async move {
            let mut writer = ctx.database.writer(true).await?;
            // Every fifth rolls back. Earlier writes mostly commit later.
            let kept = number % 5 != 4;
            let name = if kept { id(number / 5 * 4 + number % 5) } else { format!("undone-{number}") };
            store.append(writer.connection(), &[event(&ctx.to, &name)?]).await?;
            tokio::time::sleep(Duration::from_millis(500 - 10 * number as u64)).await;
            writer.end(kept).await
        }
    });
    let writing = futures_util::future::try_join_all(writers);
    let replacing = async {
        tokio::time::sleep(Duration::from_millis(250)).await;
        ctx.stop(first).await?;
        ctx.start(ctx.relay().await?).await
    };
    let (_, second) = futures_util::future::try_join(writing, replacing).await?;
    ctx.until_published().await?;
    ctx.stop(second).await?;
    ctx.expect_received(0..40).await.map(drop)
}

/// Writes these sequence numbers for each aggregate, in reverse order.
pub(super) async fn write<S: OutboxStore>(
    ctx: &TestContext<S>,
    aggregates: &[&str],
    numbers: RangeInclusive<i64>,
) -> TestResult {
    let of = |aggregate: &str, sequence: i64| -> Result<Event, BoxError> {
        let mut message = Message::new("{}").with_id(format!("{aggregate}-{sequence}"));
        message.aggregate_id = Some(aggregate.to_owned());
        Ok(Event::new(ctx.to.clone(), message)?.with_sequence(sequence)?)
    };
    let events =
        numbers.rev().flat_map(|number| aggregates.iter().map(move |aggregate| of(aggregate, number)));
    ctx.write(&events.collect::<Result<Vec<_>, _>>()?).await
}

/// Checks that each aggregate's events 1 to `last` arrived in order. Duplicates are allowed; an inbox removes them.
pub(super) fn expect_order(received: &[String], aggregates: &[&str], last: i64) -> TestResult {
    let mut newest: BTreeMap<&str, i64> = BTreeMap::new();
    for name in received {
        let (aggregate, number) = name.split_once('-').ok_or("unexpected id format")?;
        let (number, before) = (number.parse::<i64>()?, newest.entry(aggregate).or_default());
        ensure!(number <= *before + 1, "{name} arrived after {before}: {received:?}");
        *before = number.max(*before);
    }
    let all = aggregates.iter().all(|aggregate| newest.get(aggregate) == Some(&last));
    ensure!(all && newest.len() == aggregates.len(), "unexpected last sequence numbers {newest:?}");
    Ok(())
}

async fn two_relays_keep_the_order_of_each_aggregate<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let aggregates = ["K", "L", "M"];
    write(&ctx, &aggregates, 1..=8).await?;
    // Small batches: with large ones, claims that ignore the order could still be published in order by chance.
    let start = async || ctx.start(ctx.relay().await?.batch(6)).await;
    let relays = [start().await?, start().await?];
    ctx.until_published().await?;
    for relay in relays {
        ctx.stop(relay).await?;
    }
    let received = ctx.received(24).await?;
    ensure!(received.len() == 24, "24 events became {} messages", received.len());
    expect_order(&received, &aggregates, 8)
}

async fn two_relays_publish_unsequenced_events_in_insertion_order<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let aggregates = ["K", "L", "M"];
    let of = |index: usize| -> Result<Event, BoxError> {
        let aggregate = aggregates[index % 3];
        let mut message = Message::new("{}").with_id(format!("{aggregate}-{}", index / 3 + 1));
        message.aggregate_id = Some(aggregate.to_owned());
        Ok(Event::new(ctx.to.clone(), message)?)
    };
    ctx.write(&(0..150).map(of).collect::<Result<Vec<_>, _>>()?).await?;
    let relays = [ctx.relay().await?, ctx.relay().await?].map(|relay| ctx.start(relay.batch(20)));
    let relays = futures_util::future::try_join_all(relays).await?;
    ctx.until_published().await?;
    for relay in relays {
        ctx.stop(relay).await?;
    }
    expect_order(&ctx.received(150).await?, &aggregates, 50)
}

/// Every third event has a sequence. The refused events have none.
async fn mixed_aggregate_keeps_its_order_after_refusals<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let of = |number: i64| -> Result<Event, BoxError> {
        let message = Message::new("{}").with_id(format!("K-{number}")).with_aggregate_id("K");
        let event = Event::new(ctx.to.clone(), message)?;
        Ok(if number % 3 == 0 { event.with_sequence(number / 3)? } else { event })
    };
    ctx.write(&(1..=12).map(of).collect::<Result<Vec<_>, _>>()?).await?;
    let script = Script::record().at_message("K-1", Seam::Publish, Side::Before, 0, Fault::Fail).at_message(
        "K-8",
        Seam::Publish,
        Side::Before,
        0,
        Fault::Fail,
    );
    let start = async || ctx.start_scripted(ctx.relay().await?.batch(5), &script).await;
    let relays = [start().await?, start().await?];
    ctx.until_published().await?;
    for relay in relays {
        ctx.stop(relay).await?;
    }
    let refused = ctx.database.rows().await?.iter().filter(|row| row.attempts > 0).count();
    ensure!(refused == 2, "{refused} events were refused instead of 2");
    expect_order(&ctx.received(12).await?, &["K"], 12)
}

async fn partition_order_keeps_each_aggregate_in_sequence<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    write(&ctx, &["K", "L"], 1..=60).await?;
    let relay = ctx.relay().await?.batch(120).order(Orders::all(Order::Partition));
    let relay = ctx.start(relay).await?;
    ctx.until_published().await?;
    ctx.stop(relay).await?;
    let received = ctx.received(120).await?;
    ensure!(received.len() == 120, "120 events became {} messages", received.len());
    expect_order(&received, &["K", "L"], 60)
}

/// The first relay freezes holding K-1 while another runs, has K-3 refused, and crashes at K-6 with its lease live.
async fn aggregate_order_survives_a_freeze_a_refusal_and_a_crash<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    write(&ctx, &["K"], 1..=10).await?;
    let script = Script::record()
        .at(Seam::Claim, Side::After, 0, Fault::Delay)
        .at_message("K-3", Seam::Publish, Side::Before, 0, Fault::Fail)
        .at_message("K-6", Seam::Publish, Side::After, 0, Fault::Crash);
    let store = FaultyOutbox::new(ctx.database.store().await?, script.clone());
    let crashing = ctx.start_scripted(fast_relay(store).lanes(1).batch(5).lease(HOUR), &script).await?;
    ctx.within("the relay to freeze", script.delayed()).await?;

    let other = ctx.start(ctx.relay().await?.batch(5)).await?;
    // K must wait, and must not block other aggregates.
    let only_k_waits = |row: &crate::outbox::Row| (row.status == "published") != row.id.starts_with('K');
    write(&ctx, &["L"], 1..=10).await?;
    ctx.until_all("L to be published while K waits", only_k_waits).await?;
    ctx.stop(other).await?;
    script.release();
    ctx.within("the relay to crash", script.crashed()).await?;
    let third = ctx.database.rows().await?.into_iter().find(|row| row.id == "K-3");
    ensure!(third.as_ref().is_some_and(|row| row.attempts == 1), "K-3 was not refused once: {third:?}");
    drop(crashing);

    let successor = ctx.start(ctx.relay().await?.batch(5)).await?;
    write(&ctx, &["M"], 1..=10).await?;
    // K-3 to K-5 were published but may not be marked yet.
    let k_waits = |row: &crate::outbox::Row| match row.id.as_str() {
        "K-3" | "K-4" | "K-5" => true,
        "K-6" | "K-7" | "K-8" | "K-9" | "K-10" => row.status != "published",
        _ => row.status == "published",
    };
    ctx.until_all("M to be published while the crashed relay holds K", k_waits).await?;
    ctx.database.pass(HOUR + Duration::from_secs(1)).await?;
    ctx.until_published().await?;
    ctx.stop(successor).await?;
    expect_order(&ctx.received(31).await?, &["K", "L", "M"], 10)
}
