//! Events that are next in sequence, ahead of it or behind it.

use aftercommit_core::Message;
use aftercommit_inbox::{Handled, SequenceStore};

use super::context::{Case, Expected, TestContext, TestResult, ensure, event, with_text_sequence};
use crate::case::cases;

cases! { <S: SequenceStore> "sequence":
    only_the_next_event_in_sequence_is_applied,
    early_and_unnumbered_events_are_rejected_if_configured,
    skip_and_begin_anywhere_continue_past_a_gap,
    concurrent_copies_of_an_event_are_applied_once,
}

const APPLIED: Expected = Expected::Handled(Handled::Applied);
const DUPLICATE: Expected = Expected::Handled(Handled::Duplicate);

async fn only_the_next_event_in_sequence_is_applied<S: SequenceStore>(ctx: TestContext<S>) -> TestResult {
    let handler = ctx.sequenced_handler().await?;
    let mut failing = event("f", "K", 2);
    failing.body = Some("fail".into());
    for (event, expected) in [
        (event("a", "K", 2), Expected::Failed("transient: event 2 of \"K\" is ahead: event 1 is missing")),
        (event("b", "K", 1), APPLIED),
        // A failure does not advance the sequence.
        (failing, Expected::Failed("transient: it fails")),
        (event("c", "K", 3), Expected::Failed("transient: event 3 of \"K\" is ahead: event 2 is missing")),
        (with_text_sequence(event("a", "K", 2)), APPLIED),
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
    let another = ctx.sequenced_handler_for("Billing").await?;
    ctx.expect(&another, &event("i", "k", 1), APPLIED).await?;
    let effects = ctx.sandbox.effects().await?;
    ensure!(effects == ["--", "K1", "K2", "K3", "k1", "k1"], "effects are {effects:?}");
    Ok(())
}

async fn early_and_unnumbered_events_are_rejected_if_configured<S: SequenceStore>(
    ctx: TestContext<S>,
) -> TestResult {
    let handler = ctx.sequenced_handler().await?.reject_ahead().reject_unnumbered();
    let unnumbered = "poison: the event has no aggregate id or no sequence number";
    let too_long = event("d", &"K".repeat(256), 1);
    for (event, expected) in [
        (event("a", "K", 3), Expected::Failed("invariant: event 3 of \"K\" is ahead: event 1 is missing")),
        (Message::new("").with_id("b"), Expected::Failed(unnumbered)),
        (
            event("c", "K", 0),
            Expected::Failed("poison: the header aggregateSequence is not a positive integer"),
        ),
        (too_long, Expected::Failed("poison: the aggregate id must have 1 to 255 bytes, none of them NUL")),
    ] {
        ctx.expect(&handler, &event, expected).await?;
    }
    let effects = ctx.sandbox.effects().await?;
    ensure!(effects.is_empty(), "effects are {effects:?}");
    Ok(())
}

async fn skip_and_begin_anywhere_continue_past_a_gap<S: SequenceStore>(ctx: TestContext<S>) -> TestResult {
    let handler = ctx.sequenced_handler().await?;
    ctx.expect(&handler, &event("a", "K", 1), APPLIED).await?;
    let skipped = ctx.store.skip(&ctx.consumer, "K", 4).await?;
    let repeated = ctx.store.skip(&ctx.consumer, "K", 3).await?;
    ensure!((skipped, repeated) == (true, false), "skip returned {skipped}, then {repeated}");
    ctx.expect(&handler, &event("b", "K", 4), DUPLICATE).await?;
    ctx.expect(&handler, &event("c", "K", 5), APPLIED).await?;

    let handler = ctx.sequenced_handler().await?.begin_anywhere();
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

async fn concurrent_copies_of_an_event_are_applied_once<S: SequenceStore>(ctx: TestContext<S>) -> TestResult {
    let handler = ctx.sequenced_handler().await?;
    for sequence in 1..=10 {
        let events = ["a", "b", "c", "d"].map(|copy| event(&format!("{copy}{sequence}"), "K", sequence));
        let [one, two, three, four] = events.each_ref().map(|event| ctx.deliver(&handler, event));
        let results = tokio::try_join!(one, two, three, four)?;
        let results = [results.0, results.1, results.2, results.3];
        let count = |expected| {
            results.iter().filter(|found| matches!(found, Ok(found) if *found == expected)).count()
        };
        let found = (count(Handled::Applied), count(Handled::Duplicate));
        ensure!(found == (1, 3), "four copies of event {sequence} returned {results:?}");
    }
    let effects = ctx.sandbox.effects().await?.len();
    ensure!(effects == 10, "{effects} effects of 10 events");
    Ok(())
}
