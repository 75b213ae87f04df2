//! How retry and dead-letter topics are replicated. They hold the only copy of a message once its original is acknowledged, so
//! they need the durability of the source topic.

use aftercommit_core::Finding;

use super::findings::alter;
use super::inspect::place;
use super::settings::Settings;

/// The replication of one topic. `None`: the broker's default, or unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Replication {
    pub(super) factor: Option<i32>,
    pub(super) min_in_sync: Option<i32>,
}

impl Replication {
    /// Of an existing topic. The factor comes from metadata, so it is known without the permission to describe settings.
    pub(super) fn of(replicas: usize, settings: Option<&Settings>) -> Self {
        let min_in_sync = settings.and_then(|settings| settings.number("min.insync.replicas"));
        Self {
            factor: i32::try_from(replicas).ok(),
            min_in_sync: min_in_sync.and_then(|min| min.try_into().ok()),
        }
    }

    /// What is configured, and otherwise the broker's defaults.
    pub(super) const fn configured(factor: Option<i32>) -> Self {
        Self { factor, min_in_sync: None }
    }

    /// What the retry and dead-letter topics of this source topic need. A configured factor wins.
    pub(super) fn inherited(self, configured: Option<i32>) -> Self {
        // The broker's defaults are never weaker than a single replica.
        let Some(own) = self.factor.filter(|factor| *factor > 1) else { return Self::configured(configured) };
        let factor = configured.unwrap_or(own);
        // More than there are replicas would make the topic reject every write.
        Self { factor: Some(factor), min_in_sync: self.min_in_sync.map(|min| min.min(factor)) }
    }

    /// Warns if this topic is replicated less than `needed`.
    pub(super) fn shortfall(self, topic: &str, needed: Self) -> Option<Finding> {
        let (factor, needed_factor) = (self.factor?, needed.factor?);
        if factor < needed_factor {
            let what = format!(
                "its replication factor is {factor} instead of {needed_factor}: a broker failure that the source topic \
                 survives can lose the messages stored here"
            );
            let fix = format!(
                "run `kafka-reassign-partitions.sh --bootstrap-server HOST:PORT --execute --reassignment-json-file FILE` \
                 with {needed_factor} replicas for each partition of {topic}"
            );
            return Some(Finding::risk(place(topic), what, fix));
        }
        let (min, needed_min) = (self.min_in_sync?, needed.min_in_sync?);
        // A minimum of 1 has its own finding, on every replicated topic.
        (1 < min && min < needed_min).then(|| {
            let what = format!(
                "min.insync.replicas is {min} instead of {needed_min}: a message is acknowledged here with fewer replicas \
                 than in the source topic"
            );
            Finding::risk(place(topic), what, alter(&place(topic), "min.insync.replicas", needed_min.into()))
        })
    }
}

#[cfg(test)]
mod tests {
    use aftercommit_core::Severity;

    use super::*;

    fn topic(replicas: usize, min: &str) -> Replication {
        Replication::of(replicas, Some(&Settings::of(&[("min.insync.replicas", min)])))
    }

    #[test]
    fn replication_is_inherited_unless_it_is_configured() {
        assert_eq!(topic(3, "2").inherited(None), topic(3, "2"));
        assert_eq!(topic(3, "2").inherited(Some(5)), topic(5, "2"));
        assert_eq!(topic(3, "2").inherited(Some(1)), topic(1, "1"), "the topic must accept writes");
        assert_eq!(
            topic(1, "1").inherited(None),
            Replication::default(),
            "the broker's default may be higher"
        );
        assert_eq!(topic(1, "1").inherited(Some(3)), Replication::configured(Some(3)));
    }

    #[test]
    fn replication_factor_is_inherited_and_checked_without_settings() {
        let needed = Replication::of(3, None).inherited(None);
        assert_eq!(needed, Replication::configured(Some(3)));
        assert!(Replication::of(1, None).shortfall("t.c.dead", needed).is_some());
        assert_eq!(Replication::of(3, None).shortfall("t.c.dead", needed), None);
    }

    #[test]
    fn less_replication_than_the_source_is_a_warning_with_a_command() {
        let needed = topic(5, "3").inherited(None);
        for (own, what, command) in [
            (topic(1, "1"), "factor is 1 instead of 5", "kafka-reassign-partitions.sh"),
            (topic(5, "2"), "is 2 instead of 3", "--entity-name t.c.dead --add-config min.insync.replicas=3"),
        ] {
            let finding = own.shortfall("t.c.dead", needed).unwrap();
            assert_eq!(finding.severity, Severity::Warn);
            assert!(finding.what.contains(what) && finding.fix().contains(command), "{finding}");
        }
        assert_eq!(topic(5, "3").shortfall("t.c.dead", needed), None);
        assert_eq!(
            topic(2, "2").shortfall("t.c.dead", topic(5, "3").inherited(Some(2))),
            None,
            "as configured"
        );
    }
}
