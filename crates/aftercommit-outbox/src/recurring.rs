//! Recurring events: their definition, and which occurrences are due.
//!
//! A row in the database has each one's next time. Any relay may advance it, in the transaction that appends the occurrences, so
//! there is no leader.

mod calendar;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use aftercommit_core::driver::environment;
use aftercommit_core::driver::facts::RecurringRecord;
use aftercommit_core::{ConfigError, EventType, Fault, StoreError};
use serde::Serialize;
use time::OffsetDateTime;

use self::calendar::Calendar;
use crate::event::{Event, EventError};

const MAX_NAME: usize = 128;

/// The occurrences that one transaction appends.
const MAX_OCCURRENCES: usize = 100;

/// An event that a [relay](crate::Relay::recurring) appends at each time of a cron expression, once however many relays run.
///
/// ```
/// # use aftercommit_core::EventType;
/// use aftercommit_outbox::Recurring;
///
/// #[derive(serde::Serialize)]
/// struct ReportDue {
///     day: String,
/// }
/// # impl EventType for ReportDue { const TOPIC: &str = "jobs"; const TYPE: &str = "report.due"; }
///
/// let nightly = Recurring::new("nightly", "0 3 * * *", "Europe/Berlin", |at| ReportDue { day: at.date().to_string() })?;
/// # Ok::<_, aftercommit_core::ConfigError>(())
/// ```
///
/// An occurrence has its time as [`occurred_at`](aftercommit_core::Message::occurred_at), and an id such as
/// `recurring:nightly:2027-01-10T02:00:00Z`. That id is also its aggregate id and its key, so a failed one blocks no other.
///
/// A fixed hour that a clock change skips or repeats occurs once. An hour with `*` follows the elapsed time.
#[derive(Clone)]
pub struct Recurring {
    name: String,
    calendar: Calendar,
    /// The expression, zone, type and topic, in words.
    description: String,
    appends_all_missed: bool,
    create: Arc<dyn Fn(OffsetDateTime) -> Result<Event, EventError> + Send + Sync>,
}

/// A change of a recurring event's record, with the occurrences that it appends.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) record: RecurringRecord,
    pub(crate) events: Vec<Event>,
}

impl Recurring {
    /// Declares a recurring event. `cron` has five fields, or six with the seconds first, and `zone` is an IANA name.
    ///
    /// `body` gets the time of an occurrence, with the zone's offset. It can be called more than once for a time, so it should have
    /// no effects.
    ///
    /// # Errors
    /// [`ConfigError`] if the name is not 1 to 128 letters, digits, `.`, `_` and `-`, the zone is unknown, the expression is invalid
    /// or never matches, or the event is invalid.
    pub fn new<E: EventType + Serialize>(
        name: &str,
        cron: &str,
        zone: &str,
        body: impl Fn(OffsetDateTime) -> E + Send + Sync + 'static,
    ) -> Result<Self, ConfigError> {
        Self::with_event(name, cron, zone, move |at| Event::of(&body(at)))
    }

    /// Like [`new`](Self::new), for an event with any body, headers and destination. Its id, aggregate id and key are replaced.
    ///
    /// # Errors
    /// As [`new`](Self::new), and if the event has a sequence.
    pub fn with_event(
        name: &str,
        cron: &str,
        zone: &str,
        create: impl Fn(OffsetDateTime) -> Result<Event, EventError> + Send + Sync + 'static,
    ) -> Result<Self, ConfigError> {
        check_name(name)?;
        let calendar = Calendar::new(cron, zone)?;
        let first = calendar.after(environment::now_utc()).ok_or_else(|| ConfigError::Invalid {
            what: "the cron expression",
            reason: format!("{cron:?} never matches; check its day and month"),
        })?;
        let invalid = |reason| ConfigError::Invalid { what: "the recurring event", reason };
        let event = create(first).map_err(|error| invalid(format!("{name}: {error}")))?;
        if event.sequence().is_some() {
            return Err(invalid(format!(
                "{name} has a sequence, but each occurrence is its own aggregate; remove it"
            )));
        }
        let fields: Vec<&str> = cron.split_whitespace().collect();
        let event_type = event.message().event_type.as_deref().unwrap_or("an event");
        let description =
            format!("{} in {zone}: {event_type} to {}", fields.join(" "), event.destination().name);
        Ok(Self {
            name: name.to_owned(),
            calendar,
            description,
            appends_all_missed: false,
            create: Arc::new(create),
        })
    }

    /// Appends every occurrence that an outage has missed. By default, only the latest is appended.
    #[must_use]
    pub const fn all_missed(mut self) -> Self {
        self.appends_all_missed = true;
        self
    }

    /// Returns its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// See [`RecurringRecord::definition`].
    pub(crate) fn definition(&self) -> String {
        let missed = if self.appends_all_missed { ", with all missed" } else { "" };
        format!("{}{missed}", self.description)
    }

    /// Returns the record that puts this definition in force. An occurrence that is due under the earlier one is kept.
    pub(crate) fn adopt(
        &self,
        earlier: Option<&RecurringRecord>,
        now: OffsetDateTime,
    ) -> Result<RecurringRecord, StoreError> {
        let next_at = match earlier {
            Some(earlier) if earlier.next_at <= now => earlier.next_at,
            // The clock may have been set back since the last occurrence.
            _ => self.after(earlier.and_then(|it| it.last_at).map_or(now, |last_at| last_at.max(now)))?,
        };
        let mut record = RecurringRecord::new(self.name.clone(), self.definition(), next_at);
        record.last_at = earlier.and_then(|it| it.last_at);
        Ok(record)
    }

    /// Returns the occurrences to append at this time, if there are any.
    pub(crate) fn due(
        &self,
        record: &RecurringRecord,
        now: OffsetDateTime,
    ) -> Result<Option<Step>, StoreError> {
        // Occurrences would otherwise accumulate in the outbox during an outage of the broker.
        let awaits_last = record.is_last_pending && !self.appends_all_missed;
        if record.next_at > now || awaits_last {
            return Ok(None);
        }
        let mut step = Step { record: record.clone(), events: Vec::new() };
        if !self.appends_all_missed {
            step.record.next_at =
                self.calendar.through(now).map_or(record.next_at, |at| at.max(record.next_at));
        }
        while step.record.next_at <= now && step.events.len() < MAX_OCCURRENCES {
            self.add_next(&mut step)?;
        }
        Ok(Some(step))
    }

    /// Adds the occurrence at the record's next time, whether or not that has come.
    pub(crate) fn add_next(&self, step: &mut Step) -> Result<(), StoreError> {
        let at = self.calendar.local(step.record.next_at);
        let event = self.occurrence(at).map_err(|error| {
            let what = format!("failed to create the recurring event {}", self.name);
            StoreError::new(Fault::Refused, what).with_source(error)
        })?;
        step.events.push(event);
        step.record.last_at = Some(at);
        step.record.next_at = self.after(at)?;
        Ok(())
    }

    fn occurrence(&self, at: OffsetDateTime) -> Result<Event, EventError> {
        let utc = at.to_utc();
        let (hour, minute, second) = utc.as_hms();
        // Consumers deduplicate by it after a restore, so its format must not change.
        let id = format!("recurring:{}:{}T{hour:02}:{minute:02}:{second:02}Z", self.name, utc.date());
        (self.create)(at)?.with_message(|message| {
            message.id = Some(id.clone().into());
            message.aggregate_id = Some(id);
            message.key = None;
            message.occurred_at = Some(at);
        })
    }

    fn after(&self, time: OffsetDateTime) -> Result<OffsetDateTime, StoreError> {
        self.calendar.after(time).ok_or_else(|| {
            let what = format!(
                "the recurring event {} has no time after {time}; check the database's clock",
                self.name
            );
            StoreError::new(Fault::Refused, what)
        })
    }
}

fn check_name(name: &str) -> Result<(), ConfigError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_plain && (1..=MAX_NAME).contains(&name.len()) {
        return Ok(());
    }
    let reason = format!("it must have 1 to {MAX_NAME} of the characters a-z, A-Z, 0-9, ., _ and -");
    Err(ConfigError::Invalid { what: "the name of a recurring event", reason })
}

impl std::fmt::Debug for Recurring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recurring")
            .field("name", &self.name)
            .field("definition", &self.definition())
            .finish_non_exhaustive()
    }
}
