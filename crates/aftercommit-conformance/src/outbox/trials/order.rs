//! The order of an aggregate's events.

use aftercommit_outbox::driver::{Unsent, Verdict};
use aftercommit_outbox::{Order, Orders, OutboxStore};

use crate::case::cases;
use crate::outbox::context::{
    Ability, Case, LEASE, TestContext, TestResult, ensure, event, sequenced, sequenced_to, unsequenced,
};

cases! { <S: OutboxStore> "order":
    aggregate_has_one_holder_starting_at_its_first_event,
    stuck_event_blocks_only_its_own_aggregate,
    claim_stops_at_the_first_event_that_is_not_due,
    aggregate_ids_compare_byte_by_byte,
    unordered_events_are_claimed_independently,
    destinations_do_not_wait_for_each_other,
    unsequenced_events_of_an_aggregate_have_one_holder,
    refused_unsequenced_event_blocks_its_aggregate,
    events_with_and_without_a_sequence_have_one_order,
    unsequenced_events_follow_insertion_order_not_transaction_start [ParallelTransactions],
    claim_spans_consecutively_written_aggregates,
    claim_skips_many_blocked_events,
}

async fn aggregate_has_one_holder_starting_at_its_first_event<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    // Insertion order differs from sequence order.
    ctx.commit(&[
        sequenced("K", 2)?,
        sequenced("K", 1)?,
        sequenced("K", 3)?,
        sequenced("K", 4)?,
        sequenced("L", 1)?,
        sequenced("L", 2)?,
    ])
    .await?;
    let first = ctx.claim(4).await?;
    first.expect(&["K2", "K1", "L1", "L2"])?;
    ctx.claim(10).await?.expect(&[])?;
    // The rest is claimable only after all earlier events are published.
    ctx.complete_some(&first, &["K1", "L1", "L2"]).await?;
    ctx.claim(10).await?.expect(&[])?;
    ctx.complete_some(&first, &["K2"]).await?;
    ctx.claim(10).await?.expect(&["K3", "K4"])
}

async fn stuck_event_blocks_only_its_own_aggregate<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[
        sequenced("K", 1)?,
        sequenced("K", 2)?,
        sequenced("K", 3)?,
        sequenced("L", 1)?,
        sequenced("L", 2)?,
    ])
    .await?;
    let held = ctx.claim(5).await?;
    ctx.complete_some(&held, &["K1", "L1", "L2"]).await?;
    ctx.put_back(&held, Verdict::Refused { after: 2 * LEASE }).await?;
    ctx.commit(&[sequenced("K", 4)?, sequenced("L", 3)?]).await?;
    // Some later events are due but must still wait.
    ctx.claim(10).await?.expect(&["L3"])?;
    ctx.sandbox.pass(3 * LEASE).await?;
    let held = ctx.claim(10).await?;
    held.expect(&["K2", "K3", "K4", "L3"])?;
    ctx.put_back(&held, Verdict::Failed).await?;
    ctx.commit(&[sequenced("K", 5)?]).await?;
    ctx.claim(10).await?.expect(&[])
}

async fn claim_stops_at_the_first_event_that_is_not_due<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[sequenced("K", 1)?, sequenced("K", 2)?, sequenced("K", 3)?, sequenced("K", 4)?]).await?;
    let held = ctx.claim(10).await?;
    let unsent = [
        Unsent::behind("K1"),
        Unsent::behind("K2"),
        Unsent { id: "K3".into(), verdict: Verdict::Refused { after: LEASE }, error: None },
        Unsent::behind("K4"),
    ];
    ctx.store.put_back(&held.token, &unsent).await?;
    let held = ctx.claim(10).await?;
    held.expect(&["K1", "K2"])?;
    ctx.complete(&held).await?;
    ctx.claim(10).await?.expect(&[])?;
    ctx.sandbox.pass(2 * LEASE).await?;
    ctx.claim(10).await?.expect(&["K3", "K4"])
}

async fn aggregate_ids_compare_byte_by_byte<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let names = ["A-", "a-", "caf\u{e9}-", "cafe-", "cafe\u{301}-", "A -"];
    let events: Result<Vec<_>, _> =
        names.iter().flat_map(|name| [sequenced(name, 1), sequenced(name, 2)]).collect();
    ctx.commit(&events?).await?;
    let held = ctx.claim(names.len()).await?;
    let firsts = held.ids().iter().all(|id| id.ends_with('1'));
    ensure!(
        firsts && held.events.len() == names.len(),
        "{:?} is not the first of each of {names:?}",
        held.ids()
    );
    ctx.complete_some(&held, &["A-1"]).await?;
    ctx.claim(20).await?.expect(&["A-2"])
}

async fn unordered_events_are_claimed_independently<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[
        sequenced("K", 1)?,
        sequenced("K", 2)?,
        sequenced_to("metrics", "M", 1)?,
        sequenced_to("metrics", "M", 2)?,
    ])
    .await?;
    let orders = Orders::default().with("metrics", Order::None);
    let held = ctx.claim_by(&orders, 1).await?;
    held.expect(&["K1"])?;
    ctx.claim_by(&orders, 1).await?.expect(&["M1"])?;
    ctx.claim_by(&orders, 10).await?.expect(&["M2"])?;
    ctx.put_back(&held, Verdict::Unanswered { after: LEASE }).await?;
    let orders = Orders::all(Order::None).with("orders", Order::Partition);
    ctx.claim_by(&orders, 10).await?.expect(&[])?;
    ctx.claim_by(&Orders::all(Order::None), 10).await?.expect(&["K2"])
}

async fn destinations_do_not_wait_for_each_other<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[sequenced("K", 1)?, sequenced_to("billing", "K", 2)?, sequenced("K", 3)?]).await?;
    ctx.claim(2).await?.expect(&["K1", "K2"])?;
    ctx.claim(10).await?.expect(&[])
}

async fn unsequenced_events_of_an_aggregate_have_one_holder<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let events =
        [("K", 1), ("K", 2), ("K", 3), ("K", 4), ("L", 1)].map(|(name, number)| unsequenced(name, number));
    ctx.commit(&events.into_iter().collect::<Result<Vec<_>, _>>()?).await?;
    let first = ctx.claim(3).await?;
    first.expect(&["K1", "K2", "L1"])?;
    ctx.claim(10).await?.expect(&[])?;
    // An outage keeps the order.
    ctx.complete_some(&first, &["K1", "L1"]).await?;
    ctx.put_back(&first, Verdict::Unanswered { after: LEASE }).await?;
    ctx.claim(10).await?.expect(&[])?;
    ctx.claim_by(&Orders::all(Order::None), 1).await?.expect(&["K3"])?;
    ctx.sandbox.pass(2 * LEASE).await?;
    ctx.claim(10).await?.expect(&["K2", "K3", "K4"])
}

async fn refused_unsequenced_event_blocks_its_aggregate<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[unsequenced("K", 1)?, unsequenced("K", 2)?, sequenced("K", 3)?]).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Refused { after: LEASE }).await?;
    ctx.claim(10).await?.expect(&[])?;
    ctx.sandbox.pass(2 * LEASE).await?;
    let held = ctx.claim(1).await?;
    held.expect(&["K1"])?;
    ctx.put_back(&held, Verdict::Failed).await?;
    ctx.claim(10).await?.expect(&[])
}

async fn events_with_and_without_a_sequence_have_one_order<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    // Each number is the event's place in the order. K6 waits for K5, which was inserted after K4.
    ctx.commit(&[
        unsequenced("K", 1)?,
        sequenced("K", 2)?,
        unsequenced("K", 3)?,
        sequenced("K", 6)?,
        unsequenced("K", 4)?,
        sequenced("K", 5)?,
        unsequenced("K", 7)?,
    ])
    .await?;
    let held = ctx.claim(4).await?;
    held.expect(&["K1", "K2", "K3", "K4"])?;
    ctx.complete_some(&held, &["K1", "K2", "K3"]).await?;
    ctx.claim(10).await?.expect(&[])?;
    ctx.complete_some(&held, &["K4"]).await?;
    let held = ctx.claim(1).await?;
    held.expect(&["K5"])?;
    ctx.claim(10).await?.expect(&[])?;
    ctx.complete(&held).await?;
    ctx.claim(10).await?.expect(&["K6", "K7"])
}

/// A transaction that waits for the aggregate's row began earlier, but inserts later, than the one that holds it.
async fn unsequenced_events_follow_insertion_order_not_transaction_start<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let mut waiting = ctx.sandbox.writer(true).await?;
    ctx.commit(&[unsequenced("K", 1)?]).await?;
    ctx.store.append(waiting.connection(), &[unsequenced("K", 2)?]).await?;
    waiting.end(true).await?;
    let first = ctx.claim(1).await?;
    first.expect(&["K1"])?;
    ctx.complete(&first).await?;
    ctx.claim(1).await?.expect(&["K2"])
}

/// With one aggregate per claim, a relay would publish one event at a time.
async fn claim_spans_consecutively_written_aggregates<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    for name in ["L", "M", "K"] {
        ctx.commit(&(1..=400).map(|number| sequenced(name, number)).collect::<Result<Vec<_>, _>>()?).await?;
    }
    let held = ctx.claim(30).await?;
    let expected =
        Vec::from_iter(["L", "M", "K"].iter().flat_map(|name| (1..=10).map(move |it| format!("{name}{it}"))));
    held.expect(&Vec::from_iter(expected.iter().map(String::as_str)))
}

async fn claim_skips_many_blocked_events<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[sequenced("K", 1)?]).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Failed).await?;
    for (id, numbers) in [("first", 2..700), ("second", 700..1400)] {
        ctx.commit(&numbers.map(|number| sequenced("K", number)).collect::<Result<Vec<_>, _>>()?).await?;
        ctx.commit(&[event(id)?]).await?;
    }
    ctx.commit(&[sequenced("L", 1)?, sequenced("L", 2)?, sequenced("L", 3)?]).await?;
    let held = ctx.claim(4).await?;
    held.expect(&["first", "second", "L1", "L2"])?;
    ctx.complete(&held).await?;
    ctx.claim(4).await?.expect(&["L3"])
}
