//! The order of an aggregate's events.

use aftercommit_outbox::{Order, Orders, OutboxStore, Unsent, Verdict};

use crate::case::cases;
use crate::outbox::context::{
    Ability, Case, LEASE, TestContext, TestResult, at, ensure, event, of, unsequenced,
};

cases! { <S: OutboxStore> "order":
    h14_an_aggregate_has_one_holder_who_has_its_first_events,
    h14_a_stuck_event_holds_up_its_own_aggregate_alone,
    h14_a_run_ends_before_what_is_not_due,
    h01_aggregates_compare_byte_by_byte,
    without_order_each_has_a_holder_of_its_own,
    destinations_do_not_wait_for_each_other,
    unsequenced_events_of_an_aggregate_have_one_holder,
    a_refused_unsequenced_event_blocks_nothing,
    unsequenced_events_follow_insertion_order_not_transaction_start [ParallelTransactions],
    a_claim_spans_aggregates_that_were_written_one_after_another,
    a_claim_passes_many_blocked_events,
}

async fn h14_an_aggregate_has_one_holder_who_has_its_first_events<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    // Insertion order differs from sequence order.
    ctx.write(&[of("K", 2)?, of("K", 1)?, of("K", 3)?, of("K", 4)?, of("L", 1)?, of("L", 2)?], true).await?;
    let first = ctx.claim(4).await?;
    first.expect(&["K2", "K1", "L1", "L2"])?;
    ctx.claim(10).await?.expect(&[])?;
    // The rest is claimable only after all earlier events are published.
    ctx.complete_some(&first, &["K1", "L1", "L2"]).await?;
    ctx.claim(10).await?.expect(&[])?;
    ctx.complete_some(&first, &["K2"]).await?;
    ctx.claim(10).await?.expect(&["K3", "K4"])
}

async fn h14_a_stuck_event_holds_up_its_own_aggregate_alone<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.write(&[of("K", 1)?, of("K", 2)?, of("K", 3)?, of("L", 1)?, of("L", 2)?], true).await?;
    let held = ctx.claim(5).await?;
    ctx.complete_some(&held, &["K1", "L1", "L2"]).await?;
    ctx.put_back(&held, Verdict::Refused { after: 2 * LEASE }).await?;
    ctx.write(&[of("K", 4)?, of("L", 3)?], true).await?;
    // Some later events are due but must still wait.
    ctx.claim(10).await?.expect(&["L3"])?;
    ctx.stage.pass(3 * LEASE).await?;
    let held = ctx.claim(10).await?;
    held.expect(&["K2", "K3", "K4", "L3"])?;
    ctx.put_back(&held, Verdict::Failed).await?;
    ctx.write(&[of("K", 5)?], true).await?;
    ctx.claim(10).await?.expect(&[])
}

async fn h14_a_run_ends_before_what_is_not_due<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[of("K", 1)?, of("K", 2)?, of("K", 3)?, of("K", 4)?], true).await?;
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
    ctx.stage.pass(2 * LEASE).await?;
    ctx.claim(10).await?.expect(&["K3", "K4"])
}

async fn h01_aggregates_compare_byte_by_byte<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let names = ["A-", "a-", "caf\u{e9}-", "cafe-", "cafe\u{301}-", "A -"];
    let events: Result<Vec<_>, _> = names.iter().flat_map(|name| [of(name, 1), of(name, 2)]).collect();
    ctx.write(&events?, true).await?;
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

async fn without_order_each_has_a_holder_of_its_own<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[of("K", 1)?, of("K", 2)?, at("metrics", "M", 1)?, at("metrics", "M", 2)?], true).await?;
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
    ctx.write(&[of("K", 1)?, at("billing", "K", 2)?, of("K", 3)?], true).await?;
    ctx.claim(2).await?.expect(&["K1", "K2"])?;
    ctx.claim(10).await?.expect(&[])
}

async fn unsequenced_events_of_an_aggregate_have_one_holder<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let events =
        [("K", 1), ("K", 2), ("K", 3), ("K", 4), ("L", 1)].map(|(name, number)| unsequenced(name, number));
    ctx.write(&events.into_iter().collect::<Result<Vec<_>, _>>()?, true).await?;
    let first = ctx.claim(3).await?;
    first.expect(&["K1", "K2", "L1"])?;
    ctx.claim(10).await?.expect(&[])?;
    // An outage keeps the order.
    ctx.complete_some(&first, &["K1", "L1"]).await?;
    ctx.put_back(&first, Verdict::Unanswered { after: LEASE }).await?;
    ctx.claim(10).await?.expect(&[])?;
    ctx.claim_by(&Orders::all(Order::None), 1).await?.expect(&["K3"])?;
    ctx.stage.pass(2 * LEASE).await?;
    ctx.claim(10).await?.expect(&["K2", "K3", "K4"])
}

async fn a_refused_unsequenced_event_blocks_nothing<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[unsequenced("K", 1)?, unsequenced("K", 2)?, unsequenced("K", 3)?], true).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Failed).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Refused { after: LEASE / 4 }).await?;
    ctx.claim(10).await?.expect(&["K3"])?;
    ctx.stage.pass(LEASE / 2).await?;
    ctx.claim(10).await?.expect(&["K2"])
}

/// A transaction that waits for the aggregate's row began earlier, but inserts later, than the one that holds it.
async fn unsequenced_events_follow_insertion_order_not_transaction_start<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let mut waiting = ctx.stage.writer(true).await?;
    ctx.write(&[unsequenced("K", 1)?], true).await?;
    ctx.store.append(waiting.connection(), &[unsequenced("K", 2)?]).await?;
    waiting.end(true).await?;
    let first = ctx.claim(1).await?;
    first.expect(&["K1"])?;
    ctx.complete(&first).await?;
    ctx.claim(1).await?.expect(&["K2"])
}

/// With one aggregate per claim, a relay would publish one event at a time.
async fn a_claim_spans_aggregates_that_were_written_one_after_another<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    for name in ["L", "M", "K"] {
        ctx.write(&(1..=400).map(|number| of(name, number)).collect::<Result<Vec<_>, _>>()?, true).await?;
    }
    let held = ctx.claim(30).await?;
    let expected =
        Vec::from_iter(["L", "M", "K"].iter().flat_map(|name| (1..=10).map(move |it| format!("{name}{it}"))));
    held.expect(&Vec::from_iter(expected.iter().map(String::as_str)))
}

async fn a_claim_passes_many_blocked_events<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[of("K", 1)?], true).await?;
    ctx.put_back(&ctx.claim(1).await?, Verdict::Failed).await?;
    for (id, numbers) in [("first", 2..700), ("second", 700..1400)] {
        ctx.write(&numbers.map(|number| of("K", number)).collect::<Result<Vec<_>, _>>()?, true).await?;
        ctx.write(&[event(id)?], true).await?;
    }
    ctx.write(&[of("L", 1)?, of("L", 2)?, of("L", 3)?], true).await?;
    let held = ctx.claim(4).await?;
    held.expect(&["first", "second", "L1", "L2"])?;
    ctx.complete(&held).await?;
    ctx.claim(4).await?.expect(&["L3"])
}
