use std::collections::BTreeMap;

use aftercommit_core::Signal;
use parking_lot::Mutex;

use crate::topic::Topic;

/// Combines the health of all partitions. The signal is up if all are, and otherwise shows the first reason.
#[derive(Debug)]
pub(super) struct SourceHealth {
    signal: Signal,
    /// The reason for each partition that is down.
    reasons: Mutex<BTreeMap<String, String>>,
}

impl SourceHealth {
    pub(super) const fn new(signal: Signal) -> Self {
        Self { signal, reasons: Mutex::new(BTreeMap::new()) }
    }

    pub(super) fn set_down(&self, topic: &Topic, reason: impl Into<String>) {
        self.change(|reasons| drop(reasons.insert(topic.to_string(), reason.into())));
    }

    /// The partition is subscribed, or is no longer part of the source.
    pub(super) fn set_up(&self, topic: &Topic) {
        self.change(|reasons| drop(reasons.remove(&topic.to_string())));
    }

    /// Independent of the connection: a reconnect does not make an entry readable.
    pub(super) fn set_unreadable(&self, topic: &Topic, reason: Option<String>) {
        self.set(format!("{topic} unreadable"), reason);
    }

    /// The partition's oldest message lacks chunks.
    pub(super) fn set_incomplete(&self, topic: &Topic, reason: Option<String>) {
        self.set(format!("{topic} incomplete"), reason);
    }

    fn set(&self, key: String, reason: Option<String>) {
        self.change(|reasons| match reason {
            Some(reason) => drop(reasons.insert(key, reason)),
            None => drop(reasons.remove(&key)),
        });
    }

    /// Sets the signal from the reasons known so far.
    pub(super) fn refresh(&self) {
        self.change(|_| {});
    }

    /// Sets the signal down permanently.
    pub(super) fn close(&self) {
        self.change(|reasons| drop(reasons.insert(String::new(), "closed".to_owned())));
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, String>)) {
        let mut reasons = self.reasons.lock();
        change(&mut reasons);
        // The empty key, which `close` uses, sorts first.
        match reasons.values().next() {
            Some(reason) => self.signal.set_down(reason),
            None => self.signal.set_up(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn health_is_up_when_all_partitions_are_and_stays_down_after_close() {
        let config = Config::new("pulsar://localhost").unwrap();
        let [a, b] = ["a", "b"].map(|name| Topic::parse(name, &config).unwrap());
        let health = SourceHealth::new(Signal::new("source", "subscribing"));
        health.set_up(&a);
        assert!(health.signal.is_up());
        health.set_down(&b, "lost b");
        health.set_down(&a, "lost a");
        health.set_up(&a);
        assert_eq!(health.signal.reason().as_deref(), Some("lost b"));
        health.set_up(&b);
        assert!(health.signal.is_up());
        health.close();
        health.set_up(&a);
        assert_eq!(health.signal.reason().as_deref(), Some("closed"));
    }
}
