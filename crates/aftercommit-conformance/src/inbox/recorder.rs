//! A metrics recorder for one consumer or relay.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;

use metrics::atomics::AtomicU64;
use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit, with_local_recorder,
};
use parking_lot::Mutex;

/// Counters and gauges by name and labels.
#[derive(Clone, Debug, Default)]
pub(crate) struct TestRecorder(Arc<Mutex<BTreeMap<String, Arc<AtomicU64>>>>);

impl TestRecorder {
    /// Runs `future` with this as the recorder for the metrics it registers.
    pub(crate) async fn of<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|context| with_local_recorder(self, || future.as_mut().poll(context))).await
    }

    /// Sums a counter over the label sets that contain `label`.
    pub(crate) fn count(&self, name: &str, label: &str) -> u64 {
        let known = self.0.lock();
        let hit = known.iter().filter(|(key, _)| key.starts_with(&format!("{name}{{")));
        hit.filter(|(key, _)| key.contains(label))
            .map(|(_, value)| value.load(std::sync::atomic::Ordering::SeqCst))
            .sum()
    }

    /// The number of messages with `outcome`.
    pub(crate) fn outcome(&self, outcome: aftercommit_inbox::Outcome) -> u64 {
        self.count(aftercommit_inbox::metric::MESSAGES, &format!("outcome={};", outcome.as_str()))
    }

    fn slot(&self, key: &Key) -> Arc<AtomicU64> {
        let labels: Vec<_> =
            key.labels().map(|label| format!("{}={};", label.key(), label.value())).collect();
        let name = format!("{}{{{}}}", key.name(), labels.concat());
        Arc::clone(self.0.lock().entry(name).or_default())
    }
}

impl Recorder for TestRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.slot(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.slot(key))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}
