//! Claims, their filters and their leases.

use std::time::Duration;

use aftercommit_core::{Destination, Message};
use aftercommit_outbox::{
    ClaimRequest, Destinations, Event, Orders, OutboxStore, Place, Token, Unsent, Verdict,
};

use crate::case::cases;
use crate::outbox::context::{Ability, Case, LEASE, TestContext, TestResult, ensure, event, of};

cases! { <S: OutboxStore> "claim":
    each_event_has_one_holder,
    claims_at_the_same_time_share_nothing,
    h13_what_commits_later_is_claimed [ParallelTransactions],
    h08_a_lease_ends_by_the_databases_clock,
    a_lease_can_be_renewed,
    h08_what_is_written_within_a_second_is_due_at_once_and_in_order,
    who_wants_what_is_new_gets_that_alone,
    destinations_are_left_out_or_asked_for_alone,
    large_events_are_claimed_a_few_at_a_time,
    what_was_refused_is_left_out_or_asked_for_alone,
    whoever_was_taken_over_changes_nothing,
}

const SECOND: Duration = Duration::from_secs(1);

async fn each_event_has_one_holder<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[event("1")?, event("2")?, event("3")?], true).await?;
    ctx.claim(2).await?.expect(&["1", "2"])?;
    ctx.claim(2).await?.expect(&["3"])?;
    ctx.claim(2).await?.expect(&[])
}

async fn claims_at_the_same_time_share_nothing<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let ids: Vec<_> = (0..400).map(|number| format!("{number:03}")).collect();
    let events: Result<Vec<_>, _> = ids.iter().map(|id| event(id)).collect();
    ctx.write(&events?, true).await?;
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
async fn h13_what_commits_later_is_claimed<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut slow = ctx.stage.writer(true).await?;
    ctx.store.append(slow.connection(), &[event("1")?]).await?;
    ctx.write(&[event("2")?], false).await?;
    ctx.write(&[event("3")?], true).await?;
    let held = ctx.claim(10).await?;
    held.expect(&["3"])?;
    ctx.complete(&held).await?;
    slow.end(true).await?;
    ctx.claim(10).await?.expect(&["1"])
}

async fn h08_a_lease_ends_by_the_databases_clock<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[event("1")?], true).await?;
    ctx.claim(10).await?.expect(&["1"])?;
    let other = ctx.stage.store().await?;
    ctx.stage.pass(LEASE / 2).await?;
    let (token, orders) = (Token::new("other", 1), Orders::default());
    let early = other.claim(&token, LEASE, &ClaimRequest::new(10, &orders)).await?;
    ensure!(early.is_empty(), "a live lease was taken over");
    ctx.stage.pass(LEASE / 2 + SECOND).await?;
    let late = other.claim(&token, LEASE, &ClaimRequest::new(10, &orders)).await?;
    ensure!(late.len() == 1 && late[0].claims == 2, "the claim after expiry returned {late:?}");
    Ok(())
}

async fn a_lease_can_be_renewed<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[event("1")?, event("2")?], true).await?;
    let held = ctx.claim(10).await?;
    ctx.stage.pass(LEASE / 2).await?;
    let renewed = ctx.store.renew(&held.token, &["1"], LEASE).await?;
    ensure!(renewed == 1, "expected 1 renewal, got {renewed}");
    ctx.stage.pass(LEASE / 2 + SECOND).await?;
    ctx.claim(10).await?.expect(&["2"])
}

/// The application's clock is off by minutes, in alternating directions.
async fn h08_what_is_written_within_a_second_is_due_at_once_and_in_order<S: OutboxStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let ids: Vec<_> = (0..10).map(|number| number.to_string()).collect();
    let ids: Vec<_> = ids.iter().map(String::as_str).collect();
    for (number, id) in ids.iter().enumerate() {
        let mut message = Message::new("{}").with_id((*id).to_owned());
        let off = time::Duration::minutes(if number % 2 == 0 { 5 } else { -5 });
        message.occurred_at = Some(time::OffsetDateTime::now_utc() + off);
        ctx.write(&[Event::new(Destination::new("orders"), message)?], true).await?;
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
async fn who_wants_what_is_new_gets_that_alone<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[of("a", 1)?, of("a", 2)?, of("b", 1)?, of("b", 2)?], true).await?;
    let held = ctx.claim(10).await?;
    ctx.complete_some(&held, &["a1"]).await?;
    let again = |id: &str, after| Unsent { id: id.into(), verdict: Verdict::Refused { after }, error: None };
    let put_back = [again("b1", 500 * SECOND), Unsent::behind("a2"), Unsent::behind("b2")];
    ctx.store.put_back(&held.token, &put_back).await?;
    ctx.stage.pass(600 * SECOND).await?;
    ctx.write(&[event("new")?], true).await?;
    let orders = Orders::default();
    let mut wanted = ClaimRequest::new(10, &orders);
    wanted.newer_than = Some(300 * SECOND);
    ctx.claim_what(&wanted).await?.expect(&["b1", "b2", "new"])?;
    wanted.newer_than = None;
    ctx.claim_what(&wanted).await?.expect(&["a2"])
}

async fn what_was_refused_is_left_out_or_asked_for_alone<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[event("1")?, of("a", 1)?, of("a", 2)?, event("2")?], true).await?;
    let held = ctx.claim(10).await?;
    let refused = |id: &str| {
        let verdict = Verdict::Refused { after: Duration::ZERO };
        Unsent { id: id.into(), verdict, error: None }
    };
    let put_back = [refused("1"), refused("a1"), Unsent::behind("a2"), Unsent::behind("2")];
    ctx.store.put_back(&held.token, &put_back).await?;
    let orders = Orders::default();
    let mut wanted = ClaimRequest::new(10, &orders);
    wanted.refused = Some(false);
    ctx.claim_what(&wanted).await?.expect(&["2"])?;
    wanted.refused = Some(true);
    ctx.claim_what(&wanted).await?.expect(&["1", "a1", "a2"])
}

/// A claim always includes at least one event, and an aggregate's events from the first.
async fn large_events_are_claimed_a_few_at_a_time<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut events = vec![of("a", 1)?, of("a", 2)?, of("b", 1)?, of("a", 3)?, of("b", 2)?];
    for event in &mut events {
        let mut message = event.message().clone();
        message.body = Some(vec![7; 1000].into());
        *event =
            Event::new(event.destination().clone(), message)?.with_sequence(event.sequence().unwrap_or(1))?;
    }
    ctx.write(&events, true).await?;
    let orders = Orders::default();
    let mut wanted = ClaimRequest::new(10, &orders);
    wanted.bytes = 3000;
    let held = ctx.claim_what(&wanted).await?;
    ensure!(held.events.len() == 3, "a limit of 3000 bytes claimed {:?}", held.ids());
    ensure!(["a1", "b1"].iter().all(|first| held.ids().contains(first)), "{:?} were claimed", held.ids());
    ctx.complete(&held).await?;
    wanted.bytes = 1;
    for _ in 0..2 {
        let held = ctx.claim_what(&wanted).await?;
        ensure!(held.events.len() == 1, "expected one oversized event, got {:?}", held.ids());
        ctx.complete(&held).await?;
    }
    ctx.claim_what(&wanted).await?.expect(&[])
}

async fn destinations_are_left_out_or_asked_for_alone<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    let to = |name: &str, key: &str| Destination::new(name).with_routing_key(key);
    let places = [to("a", "x"), to("a", "y"), to("b", "x"), to("", "it's"), to("a", "z")];
    for (number, place) in places.iter().enumerate() {
        let message = Message::new("{}").with_id(number.to_string());
        ctx.write(&[Event::new(place.clone(), message)?], true).await?;
    }
    let orders = Orders::default();
    let mut wanted = ClaimRequest::new(10, &orders);
    let places = places.map(Place::One);
    wanted.destinations = Destinations::Only(&places[1..2]);
    ctx.claim_what(&wanted).await?.expect(&["1"])?;
    let with_any_key = [places[3].clone(), Place::Named("a".to_owned())];
    wanted.destinations = Destinations::Except(&with_any_key);
    ctx.claim_what(&wanted).await?.expect(&["2"])?;
    wanted.destinations = Destinations::Only(&with_any_key[1..]);
    ctx.claim_what(&wanted).await?.expect(&["0", "4"])?;
    wanted.destinations = Destinations::Except(&places[3..]);
    ctx.claim_what(&wanted).await?.expect(&[])?;
    wanted.destinations = Destinations::Only(&[]);
    ctx.claim_what(&wanted).await?.expect(&[])?;
    ctx.claim(10).await?.expect(&["3"])
}

async fn whoever_was_taken_over_changes_nothing<S: OutboxStore>(ctx: TestContext<S>) -> TestResult {
    ctx.write(&[event("1")?, event("2")?], true).await?;
    let stale = ctx.claim(10).await?;
    ctx.stage.pass(LEASE + SECOND).await?;
    let successor = ctx.claim(10).await?;
    successor.expect(&["1", "2"])?;
    let before = ctx.stage.rows().await?;
    let changed = ctx.store.renew(&stale.token, &stale.ids(), LEASE).await?
        + ctx.complete(&stale).await?
        + ctx.put_back(&stale, Verdict::Failed).await?
        + ctx.put_back(&stale, Verdict::Unanswered { after: Duration::ZERO }).await?;
    ensure!(changed == 0, "the stale holder changed {changed} events");
    ensure!(ctx.stage.rows().await? == before, "the stale holder changed the table");
    let completed = ctx.complete(&successor).await?;
    ensure!(completed == 2, "the new holder completed {completed} of 2");
    let again = ctx.complete(&successor).await?;
    ensure!(again == 0, "published events were completed again");
    Ok(())
}
