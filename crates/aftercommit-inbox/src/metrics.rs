//! The consumer's metrics. Label values come from closed sets and configuration, never from messages.

pub(crate) mod outcome;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aftercommit_core::{
    ConsumerName, Delivery, FailureClass, Redelivered, SettleError, Settled, Subscription,
};
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use self::outcome::{Counts, Outcome};
use crate::job::PreparedBatch;
use crate::store::Fault;

/// The names of the metrics, for dashboards and tests.
pub mod name {
    /// Messages by `outcome`; see [`Outcome`](crate::Outcome).
    pub const MESSAGES: &str = "aftercommit_messages_total";
    /// Redeliveries, whether flagged by the broker or released by this consumer.
    pub const REDELIVERED: &str = "aftercommit_redelivered_total";
    /// Deliveries that were lost, for example in a reconnect, before they could be processed.
    pub const LOST: &str = "aftercommit_lost_deliveries_total";
    /// Messages handled under a generated id, and so without deduplication.
    pub const GENERATED_IDS: &str = "aftercommit_made_up_ids_total";
    /// Dead-lettered messages by failure `class`.
    pub const DEAD_LETTERED: &str = "aftercommit_parked_total";
    /// Unconfirmed publishes of a dead letter, or of a copy to a retry tier.
    pub const COPY_FAILURES: &str = "aftercommit_parking_failures_total";
    /// Settlements by `result`: staged, sent, confirmed, lost, failed.
    pub const SETTLED: &str = "aftercommit_settlements_total";
    /// Database errors by `fault`.
    pub const FAULTS: &str = "aftercommit_database_faults_total";
    /// How often a lane paused because the database or other infrastructure was unavailable.
    pub const PAUSES: &str = "aftercommit_pauses_total";
    /// Messages per committed transaction.
    pub const BATCH: &str = "aftercommit_transaction_messages";
    /// Seconds from the first claim of a batch to its last commit.
    pub const SECONDS: &str = "aftercommit_batch_seconds";
    /// Deliveries received and not yet settled.
    pub const IN_FLIGHT: &str = "aftercommit_in_flight";
    /// Keys whose messages wait behind a failed one.
    pub const BLOCKED_KEYS: &str = "aftercommit_blocked_keys";
    /// Messages at the broker that the consumer has yet to handle, by `source`; NaN while that is unknown.
    pub const LAG: &str = "aftercommit_consumer_lag";
    /// Expired leases of other attempts that this instance took over.
    pub const TAKEOVERS: &str = "aftercommit_lease_takeovers_total";
    /// Attempts that were discarded because they had lost their lease.
    pub const LEASES_LOST: &str = "aftercommit_leases_lost_total";
    /// Messages that were made to wait without spending an attempt: early events, those stored behind a blocked key, and
    /// the failed probes of a circuit breaker.
    pub const DEFERRED: &str = "aftercommit_deferred_total";
    /// Rows in the failure table by [`state`](crate::failures::State). Every instance reports the consumer's total.
    pub const STORED: &str = "aftercommit_stored_messages";
    /// Seconds for which the longest-waiting due row of the failure table has been without an instance.
    pub const STORED_OVERDUE: &str = "aftercommit_stored_overdue_seconds";
    /// Inbox records that retention deleted.
    pub const PRUNED: &str = "aftercommit_inbox_pruned_total";
    /// Seconds since the time through which all of the consumer's sources are consumed, by the reporting `source`; NaN while unknown.
    pub const RETENTION_LAG: &str = "aftercommit_retention_lag_seconds";
    /// 1 while that time is unknown or older than the retention, so that the inbox grows; by the reporting `source`.
    pub const RETENTION_BLOCKED: &str = "aftercommit_retention_blocked";
    /// 1 while the application or an operator has paused the instance, by `source`.
    pub const PAUSED: &str = "aftercommit_consumer_paused";
    /// 1 while the circuit breaker is open, by `source`.
    pub const CIRCUIT_OPEN: &str = "aftercommit_circuit_breaker_open";
}

/// One consumer's metric handles, registered once.
pub(crate) struct Metrics {
    outcomes: Vec<(Outcome, Counter)>,
    /// The values of `outcomes`, which a counter does not expose.
    pub(crate) counts: Counts,
    dead_lettered: Vec<(FailureClass, Counter)>,
    faults: Vec<(Fault, Counter)>,
    settled: Vec<(&'static str, Counter)>,
    /// The sum of `settled`.
    settlements: AtomicU64,
    redelivered: Counter,
    pub(crate) lost: Counter,
    generated_ids: Counter,
    pub(crate) copy_failed: Counter,
    pub(crate) pauses: Counter,
    batch: Histogram,
    pub(crate) seconds: Histogram,
    in_flight: Gauge,
    blocked_keys: Gauge,
    pub(crate) takeovers: Counter,
    pub(crate) leases_lost: Counter,
    pub(crate) pruned: Counter,
    pub(crate) deferred: Counter,
}

/// Counts one blocked key until it is dropped.
#[derive(Debug)]
pub(crate) struct BlockedKey(Gauge);

impl Drop for BlockedKey {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

impl Metrics {
    pub(crate) fn new(consumer: &ConsumerName, product: &'static str) -> Arc<Self> {
        let labels = [("consumer", consumer.as_str().to_owned()), ("product", product.to_owned())];
        let labelled = |name: &'static str, key: &'static str, value: &str| {
            let mut labels = labels.to_vec();
            labels.push((key, value.to_owned()));
            counter!(name, &labels)
        };
        let classes = [
            FailureClass::Transient,
            FailureClass::Poison,
            FailureClass::Invariant,
            FailureClass::Crash,
            FailureClass::Unverified,
        ];
        let faults = [
            Fault::Conflict,
            Fault::Unavailable,
            Fault::Full,
            Fault::Aborted,
            Fault::Refused,
            Fault::Unknown,
            Fault::Unsafe,
            Fault::Schema,
        ];
        let settled = ["staged", "sent", "confirmed", "lost", "failed"];
        Arc::new(Self {
            outcomes: Outcome::ALL.map(|it| (it, labelled(name::MESSAGES, "outcome", it.as_str()))).to_vec(),
            counts: Counts::new(),
            dead_lettered: classes
                .map(|it| (it, labelled(name::DEAD_LETTERED, "class", it.as_str())))
                .to_vec(),
            faults: faults.map(|it| (it, labelled(name::FAULTS, "fault", it.as_str()))).to_vec(),
            settled: settled.map(|it| (it, labelled(name::SETTLED, "result", it))).to_vec(),
            settlements: AtomicU64::new(0),
            redelivered: counter!(name::REDELIVERED, &labels),
            lost: counter!(name::LOST, &labels),
            generated_ids: counter!(name::GENERATED_IDS, &labels),
            copy_failed: counter!(name::COPY_FAILURES, &labels),
            pauses: counter!(name::PAUSES, &labels),
            batch: histogram!(name::BATCH, &labels),
            seconds: histogram!(name::SECONDS, &labels),
            in_flight: gauge!(name::IN_FLIGHT, &labels),
            blocked_keys: gauge!(name::BLOCKED_KEYS, &labels),
            takeovers: counter!(name::TAKEOVERS, &labels),
            leases_lost: counter!(name::LEASES_LOST, &labels),
            deferred: counter!(name::DEFERRED, &labels),
            pruned: counter!(name::PRUNED, &labels),
        })
    }

    pub(crate) fn received(&self, delivery: &Delivery) {
        self.in_flight.increment(1.0);
        if delivery.redelivered == Redelivered::Yes {
            self.redelivered.increment(1);
        }
    }

    pub(crate) fn lost(&self, deliveries: usize) {
        self.lost.increment(deliveries as u64);
        self.in_flight.decrement(count(deliveries));
    }

    pub(crate) fn key_blocked(&self) -> BlockedKey {
        self.blocked_keys.increment(1.0);
        BlockedKey(self.blocked_keys.clone())
    }

    pub(crate) fn prepared(&self, batch: &PreparedBatch) {
        self.generated_ids.increment(batch.generated_ids as u64);
        self.lost(batch.lost);
        if batch.generated_ids > 0 {
            tracing::warn!(
                messages = batch.generated_ids,
                "handling messages without an id; they are not deduplicated"
            );
        }
    }

    pub(crate) fn committed(&self, messages: usize) {
        self.batch.record(count(messages));
    }

    pub(crate) fn outcome(&self, outcome: Outcome) {
        add(&self.outcomes, &outcome);
        self.counts.increment(outcome);
    }

    pub(crate) fn dead_lettered(&self, class: FailureClass) {
        self.outcome(Outcome::DeadLettered);
        add(&self.dead_lettered, &class);
    }

    pub(crate) fn fault(&self, fault: Fault) {
        add(&self.faults, &fault);
    }

    pub(crate) fn settled(&self, settled: &Result<Settled, SettleError>) {
        self.in_flight.decrement(1.0);
        let result = match settled {
            Ok(Settled::Staged) => "staged",
            Ok(Settled::Sent) => "sent",
            Ok(Settled::Confirmed) => "confirmed",
            Err(SettleError::Lost { .. }) => "lost",
            Err(_) => "failed",
        };
        add(&self.settled, &result);
        self.settlements.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn settlements(&self) -> u64 {
        self.settlements.load(Ordering::Relaxed)
    }
}

/// A gauge that names the source, because one consumer's subscriptions would overwrite each other's values.
pub(crate) fn source_gauge(name: &'static str, subscription: &Subscription, product: &'static str) -> Gauge {
    let consumer = subscription.consumer.to_string();
    let source = subscription.source.clone();
    gauge!(name, "consumer" => consumer, "product" => product, "source" => source)
}

fn add<K: PartialEq>(counters: &[(K, Counter)], key: &K) {
    if let Some((_, counter)) = counters.iter().find(|(known, _)| known == key) {
        counter.increment(1);
    }
}

#[expect(clippy::cast_precision_loss, reason = "a batch has far fewer than 2^52 messages")]
const fn count(messages: usize) -> f64 {
    messages as f64
}
