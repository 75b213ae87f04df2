//! Follows one message of each failure class: the timing of its attempts, its content and the order of broker calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use aftercommit_conformance::driver::faults::{FaultyBroker, Script, Seam, Side};
use aftercommit_core::{BoxError, Delay, Failure, HeaderValue, RetryPolicy, Subscription};
use aftercommit_end_to_end::products::Product;
use aftercommit_end_to_end::test_consumer::{Step, TestHandler, outcomes};
use aftercommit_end_to_end::until::{TIMEOUT, until_true};

use crate::setup::{Setup, attempts, class, message_with_id};
use crate::support::TestResult;

struct Row {
    id: &'static str,
    /// The failure that the handler returns.
    fails: fn() -> Failure,
    /// How often the handler fails before it succeeds.
    times: usize,
    /// The expected number of handler calls.
    calls: usize,
    /// The class of its dead letter.
    dead_letter: Option<&'static str>,
}

const ROWS: [Row; 6] = [
    Row { id: "fine", fails: || Failure::transient(""), times: 0, calls: 1, dead_letter: None },
    Row { id: "heals", fails: || Failure::transient("503"), times: 2, calls: 3, dead_letter: None },
    Row {
        id: "transient",
        fails: || Failure::transient("503"),
        times: 9,
        calls: 4,
        dead_letter: Some("transient"),
    },
    Row {
        id: "poison",
        fails: || Failure::poison("no field"),
        times: 9,
        calls: 1,
        dead_letter: Some("poison"),
    },
    Row {
        id: "invariant",
        fails: || Failure::invariant("no order"),
        times: 9,
        calls: 1,
        dead_letter: Some("invariant"),
    },
    // Infrastructure failures never count as attempts.
    Row { id: "outage", fails: || Failure::infrastructure("our own"), times: 5, calls: 6, dead_letter: None },
];

const TIERS: [Duration; 3] =
    [Duration::from_millis(1000), Duration::from_millis(2000), Duration::from_millis(3000)];

fn subscription(name: &str) -> Subscription {
    let tiers = RetryPolicy::new(TIERS).expect("non-zero").with_max_local_delay(Duration::ZERO);
    Subscription::new(name, name).expect("valid names").failures_at_broker().with_retry(tiers)
}

pub(crate) async fn each_class(product: Product) -> TestResult {
    for row in &ROWS {
        let setup = Setup::new(product, "table", subscription).await?;
        check_row(&setup, row).await.map_err(|error| format!("{}: {error}", row.id))?;
    }
    Ok(())
}

async fn check_row(setup: &Setup, row: &'static Row) -> TestResult {
    let script = Script::record();
    let broker = Arc::new(FaultyBroker::new(setup.broker.clone(), script.clone()));
    let calls = AtomicUsize::new(0);
    let handler = TestHandler::new(move |_| {
        let fails = calls.fetch_add(1, Ordering::SeqCst) < row.times;
        if fails { Step::Return((row.fails)()) } else { Step::Apply }
    });
    let consumer = handler.consumer(&setup.database).lanes(1).max_batch(1);
    let running = consumer.start(broker, setup.subscription.clone()).await?;
    let mut sent = message_with_id(row.id).with_key("k");
    sent.headers.append("foreign", HeaderValue::text("kept"));
    setup.publish(vec![sent]).await;
    let ended = || outcomes(setup.name(), "applied") + outcomes(setup.name(), "parked") == 1;
    until_true("the message has an outcome", TIMEOUT, ended).await;
    running.until(async {}).await?;

    let seen = handler.seen();
    assert_eq!(seen.len(), row.calls, "{}: calls", row.id);
    check_delays(row, &handler.call_times(row.id));
    for message in &seen {
        assert_eq!(
            (message.body.as_deref(), message.key.as_deref()),
            (Some(row.id.as_bytes()), Some(&b"k"[..]))
        );
        assert_eq!(message.headers.get("foreign").and_then(HeaderValue::as_str), Some("kept"));
    }
    check_settle_order(setup, row, &script).await?;
    let dead_letters = setup.dead_letters(row.dead_letter.iter().count()).await?;
    assert_eq!(dead_letters.get(row.id).map(class), row.dead_letter);
    if let Some(dead_letter) = dead_letters.get(row.id) {
        assert_eq!(attempts(dead_letter), row.calls as i64);
        assert_eq!(dead_letter.body.as_deref(), Some(row.id.as_bytes()));
    }
    setup.database.expect_one_effect_each(&effects(row), Duration::ZERO).await;
    Ok(())
}

fn effects(row: &Row) -> Vec<String> {
    if row.dead_letter.is_none() { vec![row.id.to_owned()] } else { Vec::new() }
}

/// Asserts that no retry precedes its tier's delay, allowing for 10% jitter and broker clock error.
fn check_delays(row: &Row, calls: &[Instant]) {
    if row.id == "outage" {
        return;
    }
    for (pair, delay) in calls.windows(2).zip(TIERS) {
        let waited = pair[1] - pair[0];
        assert!(waited >= delay.mul_f64(0.85), "{}: retry after {waited:?}, not {delay:?}", row.id);
    }
}

/// Each copy is published and confirmed before its original is settled, and nothing is settled twice.
async fn check_settle_order(setup: &Setup, row: &Row, script: &Script) -> Result<(), BoxError> {
    let source = setup.broker.source(&setup.subscription).await?;
    let has_tiers = matches!(source.capabilities().delay, Delay::Held { .. });
    source.close().await?;
    let trace: Vec<_> = script
        .trace()
        .into_iter()
        .filter(|point| matches!(point.seam, Seam::Publish | Seam::Ack))
        .map(|point| (point.seam, point.side))
        .collect();
    let copies = match (row.dead_letter, has_tiers) {
        _ if row.id == "outage" => 0,
        (Some(_), true) => row.calls,
        (Some(_), false) => 1,
        (None, true) => row.calls - 1,
        (None, false) => 0,
    };
    let settled = [(Seam::Ack, Side::Before), (Seam::Ack, Side::After)];
    let mut wanted = Vec::new();
    for _ in 0..copies {
        wanted.extend([(Seam::Publish, Side::Before), (Seam::Publish, Side::After)]);
        wanted.extend(settled);
    }
    if row.dead_letter.is_none() {
        wanted.extend(settled);
    }
    // On a busy machine a copy may arrive and fail before the original's acknowledgement returns.
    let at = |point| trace.iter().enumerate().filter(move |(_, step)| **step == point).map(|(at, _)| at);
    let is_confirmed_first =
        at((Seam::Publish, Side::After)).zip(at(settled[0])).all(|(copy, ack)| copy < ack);
    assert!(is_confirmed_first, "{}: settled before its copy was confirmed: {trace:?}", row.id);
    for point in [(Seam::Publish, Side::Before), (Seam::Publish, Side::After), settled[0], settled[1]] {
        let count = wanted.iter().filter(|wanted| **wanted == point).count();
        assert_eq!(at(point).count(), count, "{}: {point:?} in {trace:?}", row.id);
    }
    Ok(())
}
