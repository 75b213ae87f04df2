//! Events that are next in sequence, ahead of it or behind it.

use aftercommit_core::Message;
use aftercommit_inbox::{Handled, SequenceStore};

use super::context::{Case, Expected, TestContext, TestResult, ensure, event, in_text};
use crate::case::cases;

cases! { <S: SequenceStore> "sequence":
    an_event_is_applied_when_it_is_the_next,
    what_is_ahead_or_has_no_place_is_rejected_where_that_is_chosen,
    a_consumer_goes_on_behind_a_gap_and_begins_anywhere_where_that_is_chosen,
    of_one_event_at_the_same_time_one_is_applied,
}

const APPLIED: Expected = Expected::Handled(Handled::Applied);
const DUPLICATE: Expected = Expected::Handled(Handled::Duplicate);

async fn an_event_is_applied_when_it_is_the_next<S: SequenceStore>(ctx: TestContext<S>) -> TestResult {
    let handler = ctx.guarded().await?;
    let mut failing = event("f", "K", 2);
    failing.body = Some("fail".into());
    for (event, expected) in [
        (event("a", "K", 2), Expected::Failed("transient: event 2 of \"K\" is ahead: event 1 is missing")),
        (event("b", "K", 1), APPLIED),
        // A failure does not advance the sequence.
        (failing, Expected::Failed("transient: it fails")),
        (event("c", "K", 3), Expected::Failed("transient: event 3 of \"K\" is ahead: event 2 is missing")),
        (in_text(event("a", "K", 2)), APPLIED),
        (event("c", "K", 3), APPLIED),
        // New message ids with old sequence numbers.
        (event("d", "K", 1), DUPLICATE),
        (event("e", "K", 3), DUPLICATE),
        // Another aggregate.
        (event("g", "k", 1), APPLIED),
        (Message::new("").with_id("h"), APPLIED),
    ] {
        ctx.expect(&handler, &event, expected).await?;
    }
    let another = ctx.guarded_as("Billing").await?;
    ctx.expect(&another, &event("i", "k", 1), APPLIED).await?;
    let effects = ctx.stage.effects().await?;
    ensure!(effects == ["--", "K1", "K2", "K3", "k1", "k1"], "effects are {effects:?}");
    Ok(())
}

async fn what_is_ahead_or_has_no_place_is_rejected_where_that_is_chosen<S: SequenceStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let handler = ctx.guarded().await?.reject_ahead().reject_unnumbered();
    let nameless = "poison: the event has no aggregate id or no sequence number";
    let too_long = event("d", &"K".repeat(256), 1);
    for (event, expected) in [
        (event("a", "K", 3), Expected::Failed("invariant: event 3 of \"K\" is ahead: event 1 is missing")),
        (Message::new("").with_id("b"), Expected::Failed(nameless)),
        (
            event("c", "K", 0),
            Expected::Failed("poison: the header aggregateSequence is not a positive integer"),
        ),
        (too_long, Expected::Failed("poison: the aggregate id must have 1 to 255 bytes, none of them NUL")),
    ] {
        ctx.expect(&handler, &event, expected).await?;
    }
    let effects = ctx.stage.effects().await?;
    ensure!(effects.is_empty(), "effects are {effects:?}");
    Ok(())
}

async fn a_consumer_goes_on_behind_a_gap_and_begins_anywhere_where_that_is_chosen<S: SequenceStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let handler = ctx.guarded().await?;
    ctx.expect(&handler, &event("a", "K", 1), APPLIED).await?;
    let skipped = ctx.store.skip(&ctx.consumer, "K", 4).await?;
    let again = ctx.store.skip(&ctx.consumer, "K", 3).await?;
    ensure!((skipped, again) == (true, false), "skip returned {skipped}, then {again}");
    ctx.expect(&handler, &event("b", "K", 4), DUPLICATE).await?;
    ctx.expect(&handler, &event("c", "K", 5), APPLIED).await?;

    let handler = ctx.guarded().await?.begin_anywhere();
    let ahead = Expected::Failed("transient: event 9 of \"L\" is ahead: event 8 is missing");
    for (event, expected) in [
        (event("d", "L", 7), APPLIED),
        (event("e", "L", 6), DUPLICATE),
        (event("f", "L", 9), ahead),
        (event("g", "L", 8), APPLIED),
        (event("h", "K", 6), APPLIED),
    ] {
        ctx.expect(&handler, &event, expected).await?;
    }
    Ok(())
}

async fn of_one_event_at_the_same_time_one_is_applied<S: SequenceStore>(ctx: TestContext<S>) -> TestResult {
    let handler = ctx.guarded().await?;
    for sequence in 1..=10 {
        let events = ["a", "b", "c", "d"].map(|copy| event(&format!("{copy}{sequence}"), "K", sequence));
        let [one, two, three, four] = events.each_ref().map(|event| ctx.deliver(&handler, event));
        let answers = tokio::try_join!(one, two, three, four)?;
        let answers = [answers.0, answers.1, answers.2, answers.3];
        let count =
            |wanted| answers.iter().filter(|found| matches!(found, Ok(found) if *found == wanted)).count();
        let found = (count(Handled::Applied), count(Handled::Duplicate));
        ensure!(found == (1, 3), "four copies of event {sequence} returned {answers:?}");
    }
    let effects = ctx.stage.effects().await?.len();
    ensure!(effects == 10, "{effects} effects of 10 events");
    Ok(())
}
