//! Each id is claimed once per consumer, compared byte by byte, even under concurrency.

use std::time::Duration;

use aftercommit_core::{BoxError, ConsumerName};
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;

use crate::case::cases;
use crate::store::context::{CONSUMER, Case, Handled, Ids, TestContext, TestResult, ensure, ids, numbers};
use crate::store::sandbox::Act;

cases! { <S: InboxStore> "claim" with TestContext:
    second_claim_is_a_duplicate,
    each_id_gets_its_own_result,
    keys_compare_byte_by_byte,
    consumers_claim_independently,
    ids_may_contain_special_characters,
    one_claim_takes_thousands_of_ids,
    duplicate_does_not_abort_the_transaction,
    concurrent_duplicate_waits_for_the_commit,
    waiting_claim_succeeds_after_a_rollback,
    overlapping_concurrent_claims_apply_each_id_once,
}

async fn second_claim_is_a_duplicate<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    let mut session = ctx.claimed(&one).await?;
    ctx.finish(&mut session, &one).await?;
    session.begin().await?;
    let repeated = session.claim(&ctx.consumer, &one.refs()).await?;
    ensure!(repeated == [false], "claiming a handled id returned {repeated:?}");
    session.rollback().await?;
    ctx.expect_claims(&one).await
}

async fn each_id_gets_its_own_result<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    ctx.handle(&mut session, &ids(&["b", "d", "e"])?).await?;
    session.begin().await?;
    let results = session.claim(&ctx.consumer, &ids(&["a", "b", "c", "d", "e", "f"])?.refs()).await?;
    ensure!(results == [true, false, true, false, false, true], "the claim returned {results:?}");
    Ok(session.rollback().await?)
}

async fn keys_compare_byte_by_byte<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let pairs = [
        ["evt-4qD329Bz", "evt-4qd329bz"],
        ["caf\u{e9}-1", "cafe-1"],
        ["caf\u{e9}-2", "cafe\u{301}-2"],
        ["x", "x "],
        ["x-", "x\u{ad}-"],
        ["\u{df}", "ss"],
        ["1", "01"],
        ["\u{131}", "i"],
    ];
    for consumer in [CONSUMER, "Billing", "b\u{ed}lling", "billing "] {
        let consumer = ConsumerName::new(consumer)?;
        for id in pairs.as_flattened() {
            let one = ids(&[id])?;
            let mut session = ctx.begin().await?;
            let is_new = session.claim(&consumer, &one.refs()).await?;
            ensure!(is_new == [true], "{id:?} of {consumer} collided with another key");
            session.prove(&consumer, &one.refs()).await?;
            session.commit().await?;
        }
    }
    let rows = ctx.sandbox.claims().await?.len();
    ensure!(rows == 4 * 16, "{rows} rows for 64 keys");
    Ok(())
}

async fn consumers_claim_independently<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let one = ids(&["1"])?;
    for consumer in ["billing", "mailer"] {
        let consumer = ConsumerName::new(consumer)?;
        for expected in [true, false] {
            let mut session = ctx.begin().await?;
            let is_new = session.claim(&consumer, &one.refs()).await?;
            ensure!(is_new == [expected], "the claim of {consumer} returned {is_new:?}");
            let held = if expected { one.refs() } else { Vec::new() };
            session.prove(&consumer, &held).await?;
            session.commit().await?;
        }
    }
    Ok(())
}

async fn ids_may_contain_special_characters<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let unusual = ids(&[
        "{",
        "}",
        "{}",
        "[]",
        "[\"a\"]",
        "\"",
        "\"\"",
        "'",
        "''",
        "\\",
        "\\\\",
        "\\u0041",
        "A",
        ",",
        "a,b",
        "NULL",
        "null",
        "true",
        "1",
        "1.0",
        "1e3",
        " x",
        "x ",
        "\tx",
        "x\n",
        "\u{1}",
        "\u{7f}",
        "\u{85}x",
        "\u{feff}x",
        "%",
        "_",
        "$1",
        "?1",
        ":a",
        "--",
        "/*",
        "\u{2028}x",
        "\u{fffd}",
        "\u{ffff}",
        "\u{10ffff}",
        &"\u{1f980}".repeat(63),
        &"a".repeat(255),
        &"\u{1}".repeat(255),
    ])?;
    let mut session = ctx.claimed(&unusual).await?;
    ctx.finish(&mut session, &unusual).await?;
    ctx.expect_claims(&unusual).await?;
    session.begin().await?;
    let repeated = session.claim(&ctx.consumer, &unusual.refs()).await?;
    ensure!(repeated.iter().all(|is_new| !is_new), "some ids were claimed again: {repeated:?}");
    Ok(session.rollback().await?)
}

async fn one_claim_takes_thousands_of_ids<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    let mut known = 0;
    for count in [1, 50, 100, 5000] {
        let ids = numbers(count)?;
        session.begin().await?;
        let results = session.claim(&ctx.consumer, &ids.refs()).await?;
        let new = results.iter().filter(|is_new| **is_new).count();
        ensure!(
            results.len() == count && new == count - known,
            "{new} of {count} are new, {known} were known"
        );
        ctx.finish(&mut session, &Ids(ids.0[known..].to_vec())).await?;
        known = count;
    }
    ctx.expect_claims(&numbers(5000)?).await
}

/// Detecting a duplicate through a failing INSERT would abort a PostgreSQL transaction.
async fn duplicate_does_not_abort_the_transaction<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let mut session = ctx.store.open().await?;
    ctx.handle(&mut session, &ids(&["1"])?).await?;
    let both = ctx.handle(&mut session, &ids(&["1", "2"])?).await?;
    ensure!(both.new == 1, "{} are new", both.new);
    ctx.expect_effects(&["1", "2"]).await
}

async fn concurrent_duplicate_waits_for_the_commit<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let second = waiting_claim(ctx, true).await?;
    ensure!(second.new == 0, "both claims of one id succeeded");
    Ok(())
}

async fn waiting_claim_succeeds_after_a_rollback<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    let second = waiting_claim(ctx, false).await?;
    ensure!(second.new == 1, "the waiting claim failed although the first was rolled back");
    Ok(())
}

/// Claims an id while another open transaction holds it.
async fn waiting_claim<S: InboxStore>(ctx: TestContext<S>, commit: bool) -> Result<Handled, BoxError> {
    let one = ids(&["1"])?;
    let mut first = ctx.claimed(&one).await?;
    ctx.act(&mut first, Act::Effect("1")).await?;
    let mut other = ctx.store.open().await?;
    let waiting = async { ctx.handle(&mut other, &one).await };
    let ending = async {
        // Long enough for the second transaction to block.
        tokio::time::sleep(Duration::from_millis(300)).await;
        if commit { ctx.finish(&mut first, &one).await } else { Ok(first.rollback().await?) }
    };
    let (second, ()) =
        ctx.within("both transactions to end", async { tokio::try_join!(waiting, ending) }).await??;
    ensure!(second.conflicts == 0, "the waiting claim had {} conflicts", second.conflicts);
    ctx.expect_effects(&["1"]).await?;
    Ok(second)
}

/// Four sessions claim overlapping sorted batches without deadlock, with one effect per id.
async fn overlapping_concurrent_claims_apply_each_id_once<S: InboxStore>(ctx: TestContext<S>) -> TestResult {
    const ROUNDS: usize = 25;
    const BATCH: usize = 20;
    let lane = async |lane: usize| {
        let mut session = ctx.store.open().await?;
        let (mut new, mut conflicts) = (0, 0);
        for round in 0..ROUNDS {
            // Offset, so that the batches overlap partially.
            let first = round * BATCH / 2 + lane * 3;
            let batch = (first..first + BATCH).map(|number| format!("{number:04}")).collect::<Vec<_>>();
            let handled = ctx.handle(&mut session, &ids(&batch)?).await?;
            new += handled.new;
            conflicts += handled.conflicts;
        }
        Ok::<_, BoxError>((new, conflicts))
    };
    let all = async { tokio::try_join!(lane(0), lane(1), lane(2), lane(3)) };
    let (a, b, c, d) = ctx.within("four lanes to finish", all).await??;
    let conflicts = a.1 + b.1 + c.1 + d.1;
    ensure!(conflicts == 0, "{conflicts} conflicts between sorted claims");
    let effects = ctx.sandbox.effects().await?;
    let total = (ROUNDS - 1) * BATCH / 2 + 3 * 3 + BATCH;
    ensure!(effects.windows(2).all(|pair| pair[0] != pair[1]), "an id has two effects: {effects:?}");
    ensure!(effects.len() == total && a.0 + b.0 + c.0 + d.0 == total, "{} effects of {total}", effects.len());
    Ok(())
}
