//! Records this process's metrics, so that tests can read them by consumer.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit, set_global_recorder,
};

/// All metrics of this process by name and labels, from the first call of [`Counted::install`] on; only counters have a value.
#[derive(Clone, Debug, Default)]
pub struct Counted(Arc<Mutex<HashMap<Key, Arc<AtomicU64>>>>);

impl Counted {
    /// Installs the recorder. Consumers that were started earlier are not recorded.
    pub fn install() -> Self {
        static ONE: OnceLock<Counted> = OnceLock::new();
        let install = || {
            let counted = Self::default();
            set_global_recorder(counted.clone()).expect("the only recorder of this process");
            counted
        };
        ONE.get_or_init(install).clone()
    }

    /// The counter `name` of a consumer, with this value in one of its labels.
    #[must_use]
    pub fn of(&self, consumer: &str, name: &str, label: &str) -> u64 {
        let counters = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let has = |key: &Key, value: &str| key.labels().any(|known| known.value() == value);
        let found = counters.iter().filter(|(key, _)| {
            key.name() == name && has(key, consumer) && (label.is_empty() || has(key, label))
        });
        found.map(|(_, counter)| counter.load(Ordering::SeqCst)).sum()
    }

    /// All metrics with their labels.
    #[must_use]
    pub fn series(&self) -> BTreeSet<String> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.keys().map(ToString::to_string).collect()
    }

    fn slot(&self, key: &Key) -> Arc<AtomicU64> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(known.entry(key.clone()).or_default())
    }
}

impl Recorder for Counted {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.slot(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        self.slot(key);
        Gauge::noop()
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.slot(key);
        Histogram::noop()
    }
}
