//! What a check of a broker or database has found.

use std::time::Duration;

use crate::subscription::Subscription;

/// The severity of a [`Finding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// May lose or delay messages under the conditions that the finding describes.
    Warn,
    /// Could not be checked, and may break the guarantee. A consumer still starts; a caller that needs certainty does
    /// not proceed.
    Unseen,
    /// Breaks the guarantee. The consumer refuses to start or, if already running, reports that it is not ready.
    Refuse,
}

/// What a [`Finding`] means for messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Concern {
    /// Messages can be lost, or the guarantee is broken in another way.
    Loss,
    /// Messages can be delayed, reordered or redelivered, but are not lost.
    Disruption,
    /// The setting could not be checked.
    Unchecked,
}

/// A broker setting that threatens the delivery guarantee.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// What it means for messages.
    pub concern: Concern,
    /// The affected queue, exchange, policy or setting.
    pub place: String,
    /// The problem and its effect on messages.
    pub what: String,
    /// The name by which a subscription can [accept](Subscription::allow_unsafe_setting) it.
    pub setting: Option<&'static str>,
    fix: String,
}

impl Finding {
    /// A source whose unread messages expire sooner than this [drops messages](Self::drops_messages).
    pub const MIN_EXPIRY: Duration = Duration::from_hours(24);

    /// Creates a finding with [`Severity::Refuse`].
    #[must_use]
    pub fn refuse(place: impl Into<String>, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(Severity::Refuse, Concern::Loss, place.into(), what.into(), fix.into())
    }

    /// Creates a finding with [`Severity::Unseen`].
    #[must_use]
    pub fn unseen(place: impl Into<String>, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(Severity::Unseen, Concern::Unchecked, place.into(), what.into(), fix.into())
    }

    /// Creates a finding with [`Severity::Warn`].
    #[must_use]
    pub fn warn(place: impl Into<String>, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(Severity::Warn, Concern::Disruption, place.into(), what.into(), fix.into())
    }

    /// Creates a finding with [`Severity::Warn`] for a setting that can lose messages.
    #[must_use]
    pub fn risk(place: impl Into<String>, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { concern: Concern::Loss, ..Self::warn(place, what, fix) }
    }

    /// Creates a finding with [`Severity::Warn`] for a setting that could not be checked.
    #[must_use]
    pub fn unchecked(place: impl Into<String>, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { concern: Concern::Unchecked, ..Self::warn(place, what, fix) }
    }

    /// Creates the finding for a source's setting that drops unread messages. It refuses the start, and is only a
    /// [risk](Self::risk) if the subscription [accepts](Subscription::allow_unsafe_setting) `setting`.
    #[must_use]
    pub fn drops_messages(
        subscription: &Subscription,
        setting: &'static str,
        place: impl Into<String>,
        what: impl Into<String>,
        fix: impl std::fmt::Display,
    ) -> Self {
        let finding = if subscription.allowed_settings.contains(setting) {
            Self::risk(place, what, format!("{setting} is accepted by the consumer; otherwise {fix}"))
        } else {
            let accept = format!(
                "accept the loss with Subscription::allow_unsafe_setting({setting:?}), or with \
                 allow_unsafe_settings = [{setting:?}] in a config file"
            );
            Self::refuse(place, what, format!("{fix}, or {accept}"))
        };
        Self { setting: Some(setting), ..finding }
    }

    /// Returns the suggested fix.
    #[must_use]
    pub fn fix(&self) -> &str {
        &self.fix
    }

    /// Replaces the suggested fix.
    pub fn set_fix(&mut self, fix: String) {
        self.fix = fix;
    }

    const fn new(severity: Severity, concern: Concern, place: String, what: String, fix: String) -> Self {
        Self { severity, concern, place, what, setting: None, fix }
    }

    /// Refuses an [inbox retention](Subscription::inbox_retention) that downtime alone can defeat.
    ///
    /// The broker drops an idle consumer's position after `position_expiry`, and then redelivers the acknowledged
    /// messages that it has `kept` ([`Duration::MAX`]: for ever).
    #[must_use]
    pub fn replay_after_downtime(
        place: &str,
        inbox: Duration,
        kept: Duration,
        position_expiry: Duration,
    ) -> Option<Self> {
        let hours = |time: Duration| format!("{} h", time.as_secs().div_ceil(3600));
        let needed = kept.checked_sub(position_expiry).filter(|needed| *needed > inbox)?;
        let (kept, raise) = match kept {
            Duration::MAX => ("for ever".to_owned(), String::new()),
            kept => {
                (format!("for {}", hours(kept)), format!("raise the inbox retention to {}, ", hours(needed)))
            }
        };
        let what = format!(
            "messages are kept {kept} and an idle consumer's position for {}, so longer downtime redelivers messages whose inbox \
             records were pruned",
            hours(position_expiry)
        );
        let fix = format!(
            "{raise}shorten the topic's retention, keep all inbox records (remove `retention` from the config file, if you use \
             one), or accept the risk with Retention::ignore_broker_retention"
        );
        Some(Self::refuse(place, what, fix))
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {} ({})", self.place, self.what, self.fix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_refused_only_if_downtime_can_redeliver_pruned_messages() {
        let day = Duration::from_hours(24);
        let week = Duration::from_hours(7 * 24);
        let find = |inbox, kept| Finding::replay_after_downtime("topic t", inbox, kept, week);
        assert_eq!([find(day, day), find(day, week), find(week, 2 * week)], [None, None, None]);
        let finding = find(week, 30 * day).unwrap();
        assert!(finding.severity == Severity::Refuse && finding.fix().contains("to 552 h"), "{finding}");
        assert!(find(week, Duration::MAX).unwrap().what.contains("for ever"));
        assert!(finding.fix().contains("remove `retention` from the config file"), "{finding}");
    }
}
