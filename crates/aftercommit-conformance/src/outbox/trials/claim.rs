//! Claims, their filters and their leases.

use std::time::Duration;

use aftercommit_core::{Destination, Message};
use aftercommit_outbox::driver::{ClaimRequest, Destinations, Place, Token, Unsent, Verdict};
use aftercommit_outbox::{Event, Orders, OutboxStore};

use crate::case::cases;
use crate::outbox::context::{Ability, Case, LEASE, TestContext, TestResult, ensure, event, sequenced};

cases! { <S: OutboxStore> "claim":
    each_event_has_one_holder,
    concurrent_claims_are_disjoint,
    late_committed_event_is_claimed [ParallelTransactions],
    lease_expires_by_the_database_clock,
    renewal_extends_a_lease,
    events_are_due_immediately_and_in_order_despite_clock_skew,
    age_filter_claims_only_recently_due_events,
    destination_filter_includes_or_excludes_events,
    byte_limit_bounds_a_claim,
    refusal_filter_includes_or_excludes_refused_events,
    stale_holder_changes_nothing,
}

const SECOND: Duration = Duration::from_secs(1);

async fn each_event_has_one_holder<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?, event("2")?, event("3")?]).await?;
    ctx.claim(2).await?.expect(&["1", "2"])?;
    ctx.claim(2).await?.expect(&["3"])?;
    ctx.claim(2).await?.expect(&[])
}

async fn concurrent_claims_are_disjoint<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let ids: Vec<_> = (0..400).map(|number| format!("{number:03}")).collect();
    let events: Result<Vec<_>, _> = ids.iter().map(|id| event(id)).collect();
    ctx.commit(&events?).await?;
    let mut found = Vec::new();
    while found.len() < ids.len() {
        let claims = [ctx.claim(30), ctx.claim(30), ctx.claim(30), ctx.claim(30)];
        let claims = futures_util::future::try_join_all(claims).await?;
        let before = found.len();
        found.extend(claims.iter().flat_map(|held| held.ids()).map(str::to_owned));
        ensure!(found.len() > before, "only {before} were claimed");
    }
    found.sort();
    ensure!(found == ids, "some were claimed twice, or not at all");
    Ok(())
}

/// The event that was written first is in a transaction that commits last, and one in between is rolled back.
async fn late_committed_event_is_claimed<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut slow = ctx.sandbox.writer(true).await?;
    ctx.store.append(slow.connection(), &[event("1")?]).await?;
    ctx.write(&[event("2")?], false).await?;
    ctx.commit(&[event("3")?]).await?;
    let held = ctx.claim(10).await?;
    held.expect(&["3"])?;
    ctx.complete(&held).await?;
    slow.end(true).await?;
    ctx.claim(10).await?.expect(&["1"])
}

async fn lease_expires_by_the_database_clock<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?]).await?;
    ctx.claim(10).await?.expect(&["1"])?;
    let other = ctx.sandbox.store().await?;
    ctx.sandbox.pass(LEASE / 2).await?;
    let (token, orders) = (Token::new("other", 1), Orders::default());
    let early = other.claim(&token, LEASE, &ClaimRequest::new(10, &orders)).await?;
    ensure!(early.is_empty(), "a live lease was taken over");
    ctx.sandbox.pass(LEASE / 2 + SECOND).await?;
    let late = other.claim(&token, LEASE, &ClaimRequest::new(10, &orders)).await?;
    ensure!(late.len() == 1 && late[0].claims == 2, "the claim after expiry returned {late:?}");
    Ok(())
}

async fn renewal_extends_a_lease<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?, event("2")?]).await?;
    let held = ctx.claim(10).await?;
    ctx.sandbox.pass(LEASE / 2).await?;
    let renewed = ctx.store.renew(&held.token, &["1"], LEASE).await?;
    ensure!(renewed == 1, "expected 1 renewal, got {renewed}");
    ctx.sandbox.pass(LEASE / 2 + SECOND).await?;
    ctx.claim(10).await?.expect(&["2"])
}

/// The application's clock is off by minutes, in alternating directions.
async fn events_are_due_immediately_and_in_order_despite_clock_skew<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let ids: Vec<_> = (0..10).map(|number| number.to_string()).collect();
    let ids: Vec<_> = ids.iter().map(String::as_str).collect();
    for (number, id) in ids.iter().enumerate() {
        let mut message = Message::new("{}").with_id((*id).to_owned());
        let skew = time::Duration::minutes(if number % 2 == 0 { 5 } else { -5 });
        message.occurred_at = Some(time::OffsetDateTime::now_utc() + skew);
        ctx.commit(&[Event::new(Destination::new("orders"), message)?]).await?;
        let held = ctx.claim(10).await?;
        held.expect(&ids[..=number])?;
        ctx.put_back(&held, Verdict::Unanswered { after: Duration::ZERO }).await?;
    }
    for id in ids {
        ctx.claim(1).await?.expect(&[id])?;
    }
    Ok(())
}

/// An old event is still claimed if it follows a new or newly due event of its aggregate.
async fn age_filter_claims_only_recently_due_events<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[sequenced("a", 1)?, sequenced("a", 2)?, sequenced("b", 1)?, sequenced("b", 2)?]).await?;
    let held = ctx.claim(10).await?;
    ctx.complete_some(&held, &["a1"]).await?;
    let refused =
        |id: &str, after| Unsent { id: id.into(), verdict: Verdict::Refused { after }, error: None };
    let put_back = [refused("b1", 500 * SECOND), Unsent::behind("a2"), Unsent::behind("b2")];
    ctx.store.put_back(&held.token, &put_back).await?;
    ctx.sandbox.pass(600 * SECOND).await?;
    ctx.commit(&[event("new")?]).await?;
    let orders = Orders::default();
    let mut request = ClaimRequest::new(10, &orders);
    request.newer_than = Some(300 * SECOND);
    ctx.claim_with(&request).await?.expect(&["b1", "b2", "new"])?;
    request.newer_than = None;
    ctx.claim_with(&request).await?.expect(&["a2"])
}

async fn refusal_filter_includes_or_excludes_refused_events<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    ctx.commit(&[event("1")?, sequenced("a", 1)?, sequenced("a", 2)?, event("2")?]).await?;
    let held = ctx.claim(10).await?;
    let refused = |id: &str| {
        let verdict = Verdict::Refused { after: Duration::ZERO };
        Unsent { id: id.into(), verdict, error: None }
    };
    let put_back = [refused("1"), refused("a1"), Unsent::behind("a2"), Unsent::behind("2")];
    ctx.store.put_back(&held.token, &put_back).await?;
    let orders = Orders::default();
    let mut request = ClaimRequest::new(10, &orders);
    request.refused = Some(false);
    ctx.claim_with(&request).await?.expect(&["2"])?;
    request.refused = Some(true);
    ctx.claim_with(&request).await?.expect(&["1", "a1", "a2"])
}

/// A claim always includes at least one event, and an aggregate's events from the first.
async fn byte_limit_bounds_a_claim<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut events = vec![
        sequenced("a", 1)?,
        sequenced("a", 2)?,
        sequenced("b", 1)?,
        sequenced("a", 3)?,
        sequenced("b", 2)?,
    ];
    for event in &mut events {
        let mut message = event.message().clone();
        message.body = Some(vec![7; 1000].into());
        *event =
            Event::new(event.destination().clone(), message)?.with_sequence(event.sequence().unwrap_or(1))?;
    }
    ctx.commit(&events).await?;
    let orders = Orders::default();
    let mut request = ClaimRequest::new(10, &orders);
    request.bytes = 3000;
    let held = ctx.claim_with(&request).await?;
    ensure!(held.events.len() == 3, "a limit of 3000 bytes claimed {:?}", held.ids());
    ensure!(["a1", "b1"].iter().all(|first| held.ids().contains(first)), "{:?} were claimed", held.ids());
    ctx.complete(&held).await?;
    request.bytes = 1;
    for _ in 0..2 {
        let held = ctx.claim_with(&request).await?;
        ensure!(held.events.len() == 1, "expected one oversized event, got {:?}", held.ids());
        ctx.complete(&held).await?;
    }
    ctx.claim_with(&request).await?.expect(&[])
}

async fn destination_filter_includes_or_excludes_events<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let to = |name: &str, key: &str| Destination::new(name).with_routing_key(key);
    let destinations = [to("a", "x"), to("a", "y"), to("b", "x"), to("", "it's"), to("a", "z")];
    for (number, destination) in destinations.iter().enumerate() {
        let message = Message::new("{}").with_id(number.to_string());
        ctx.commit(&[Event::new(destination.clone(), message)?]).await?;
    }
    let orders = Orders::default();
    let mut request = ClaimRequest::new(10, &orders);
    let destinations = destinations.map(Place::One);
    request.destinations = Destinations::Only(&destinations[1..2]);
    ctx.claim_with(&request).await?.expect(&["1"])?;
    let with_any_key = [destinations[3].clone(), Place::Named("a".to_owned())];
    request.destinations = Destinations::Except(&with_any_key);
    ctx.claim_with(&request).await?.expect(&["2"])?;
    request.destinations = Destinations::Only(&with_any_key[1..]);
    ctx.claim_with(&request).await?.expect(&["0", "4"])?;
    request.destinations = Destinations::Except(&destinations[3..]);
    ctx.claim_with(&request).await?.expect(&[])?;
    request.destinations = Destinations::Only(&[]);
    ctx.claim_with(&request).await?.expect(&[])?;
    ctx.claim(10).await?.expect(&["3"])
}

async fn stale_holder_changes_nothing<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.commit(&[event("1")?, event("2")?]).await?;
    let stale = ctx.claim(10).await?;
    ctx.sandbox.pass(LEASE + SECOND).await?;
    let successor = ctx.claim(10).await?;
    successor.expect(&["1", "2"])?;
    let before = ctx.sandbox.rows().await?;
    let changed = ctx.store.renew(&stale.token, &stale.ids(), LEASE).await?
        + ctx.complete(&stale).await?
        + ctx.put_back(&stale, Verdict::Failed).await?
        + ctx.put_back(&stale, Verdict::Unanswered { after: Duration::ZERO }).await?;
    ensure!(changed == 0, "the stale holder changed {changed} events");
    ensure!(ctx.sandbox.rows().await? == before, "the stale holder changed the table");
    let completed = ctx.complete(&successor).await?;
    ensure!(completed == 2, "the new holder completed {completed} of 2");
    let repeated = ctx.complete(&successor).await?;
    ensure!(repeated == 0, "published events were completed again");
    Ok(())
}
