//! Tells the operator which setting to raise when the lanes cannot keep up.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::lane::batch_size::BATCH_BUDGET;

/// The share of its time from which a lane counts as fully used. The rest goes to settling and waiting for messages.
const SATURATED: f64 = 0.8;

/// The time that a subscription's lanes have spent in committed transactions. An outage adds nothing to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Load(Arc<Mutex<Totals>>);

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    time: Duration,
    transactions: usize,
    messages: usize,
}

impl Load {
    pub(crate) fn record(&self, messages: usize, took: Duration) {
        let mut totals = self.0.lock();
        totals.time += took;
        totals.transactions += 1;
        totals.messages += messages;
    }
}

/// The settings that limit a subscription's rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) lanes: usize,
    pub(crate) max_batch: usize,
    pub(crate) prefetch: u16,
    /// `false` for a database with a single writer.
    pub(crate) can_add_lanes: bool,
    pub(crate) ordered_keyless: bool,
}

pub(crate) struct Advisor {
    load: Load,
    limits: Limits,
    /// The previous measurement of the lag.
    previous: Option<(Instant, u64)>,
}

impl Advisor {
    pub(crate) const fn new(load: Load, limits: Limits) -> Self {
        Self { load, limits, previous: None }
    }

    /// Returns advice if the lag has grown since the previous call while the lanes were fully used.
    pub(crate) fn observe(&mut self, lag: Option<u64>) -> Option<String> {
        let totals = std::mem::take(&mut *self.load.0.lock());
        let (at, before) = std::mem::replace(&mut self.previous, lag.map(|lag| (Instant::now(), lag)))?;
        let Limits { lanes, max_batch, prefetch, can_add_lanes, ordered_keyless } = self.limits;
        // Up to a prefetch, the lag may only count the messages in flight.
        let lag = lag.filter(|lag| *lag > before && *lag > prefetch.into())?;
        let saturated = |lanes: usize| totals.time >= at.elapsed().mul_f64(SATURATED) * count(lanes);
        let per_message = totals.time / count(totals.messages).max(1);
        // A larger batch helps only if batches are full, and if several messages fit in one's time budget.
        let should_batch =
            totals.messages * 2 > totals.transactions * max_batch && per_message * 4 < BATCH_BUDGET;
        let batch = format!("max_batch (now {max_batch})");
        let more_lanes = format!("lanes (now {lanes}) and, if it limits them, the connection pool's size");
        let (cause, fix) = if saturated(lanes) {
            let fix = match (should_batch, can_add_lanes) {
                (true, true) => format!("raise {batch}, or {more_lanes}"),
                (true, false) => format!("raise {batch}"),
                (false, true) => format!("raise {more_lanes}"),
                (false, false) => "make the handler faster".to_owned(),
            };
            ("all lanes are waiting for their transactions", fix)
        } else if ordered_keyless && saturated(1) {
            let batch = if should_batch { format!("raise {batch}, or ") } else { String::new() };
            (
                "messages wait for each other's transactions to keep their order",
                format!("{batch}set a key with more values"),
            )
        } else {
            return None;
        };
        Some(format!(
            "the lag has grown from {before} to {lag} messages while {cause}, {per_message:.1?} for each message; {fix}"
        ))
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULTS: Limits =
        Limits { lanes: 4, max_batch: 1, prefetch: 100, can_add_lanes: true, ordered_keyless: false };

    /// The advice after ten seconds with these transactions, each of `messages` and taking `millis`.
    async fn advice(
        limits: Limits,
        lags: [Option<u64>; 2],
        [transactions, messages, millis]: [u16; 3],
    ) -> String {
        let load = Load::default();
        let mut advisor = Advisor::new(load.clone(), limits);
        assert_eq!(advisor.observe(lags[0]), None);
        tokio::time::advance(Duration::from_secs(10)).await;
        (0..transactions).for_each(|_| load.record(messages.into(), Duration::from_millis(millis.into())));
        advisor.observe(lags[1]).unwrap_or_default()
    }

    const GROWING: [Option<u64>; 2] = [Some(500), Some(900)];

    #[tokio::test(start_paused = true)]
    async fn advice_names_the_setting_that_limits_the_rate() {
        let batched = Limits { max_batch: 50, ..DEFAULTS };
        let single_writer = Limits { lanes: 1, can_add_lanes: false, ..DEFAULTS };
        for (limits, load, expected) in [
            (DEFAULTS, [3900, 1, 10], "10.0ms for each message; raise max_batch (now 1), or lanes (now 4)"),
            (DEFAULTS, [390, 1, 100], "; raise lanes (now 4)"),
            (batched, [390, 10, 100], "; raise lanes (now 4)"),
            (batched, [1900, 50, 20], "; raise max_batch (now 50), or lanes"),
            (single_writer, [95, 1, 100], "; make the handler faster"),
            (
                Limits { ordered_keyless: true, ..DEFAULTS },
                [950, 1, 10],
                "; raise max_batch (now 1), or set a key",
            ),
        ] {
            let advice = advice(limits, GROWING, load).await;
            assert!(
                advice.starts_with("the lag has grown from 500 to 900") && advice.contains(expected),
                "{advice}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_advice_unless_the_lag_grows_and_the_lanes_are_busy() {
        for lags in [[Some(900), Some(500)], [Some(10), Some(90)], [None, Some(900)], [Some(500), None]] {
            assert_eq!(advice(DEFAULTS, lags, [3900, 1, 10]).await, "", "{lags:?}");
        }
        assert_eq!(advice(DEFAULTS, GROWING, [2000, 1, 10]).await, "", "two lanes are idle");
        assert_eq!(advice(DEFAULTS, GROWING, [0, 0, 0]).await, "", "an outage or a pause");
    }
}
