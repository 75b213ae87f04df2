//! Applies events in log order, within one transaction.
//!
//! A run of events is written as one set. If the database refuses a set, it is halved, down to a single event. A change that then
//! still conflicts with another row is [deferred].

mod deferred;
mod key_change;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command;
use smol_str::SmolStr;
use time::OffsetDateTime;

use super::change::{Change, combine};
use super::error::MirrorError;
use super::event::{Event, Operation};
use super::history::{Retained, millis};
use super::original::Original;
use super::state::{Position, State, digest, overflow_name};
use super::table::Table;
use super::translate::{Action, Translator};
use super::{Mirror, MirrorStore, statements};

/// After this long, the remaining events are left to the next transaction, so that locks are released.
const TIME_BUDGET: Duration = Duration::from_secs(1);

/// An event as the broker delivered it.
pub(crate) struct Received<'a> {
    pub(crate) event: Arc<Event>,
    /// The name of its partition's record.
    pub(crate) partition: String,
    pub(crate) key: Option<&'a [u8]>,
    /// Its place in a partition that numbers its messages consecutively.
    pub(super) offset: Option<u64>,
    /// In milliseconds since 1970.
    pub(super) published_at: Option<i64>,
}

impl<'a> Received<'a> {
    pub(crate) const fn new(event: Arc<Event>, partition: String, key: Option<&'a [u8]>) -> Self {
        Self { event, partition, key, offset: None, published_at: None }
    }
}

struct Step<'a> {
    received: &'a Received<'a>,
    /// See [`Partition::deleted`](super::state::Partition::deleted).
    deleted: Option<String>,
    action: Action,
}

pub(crate) struct Writer<'a, S: MirrorStore> {
    store: &'a S,
    db: &'a mut S::Connection,
    mirror: &'a Mirror,
    table: Table,
    pub(crate) state: State<'a>,
    pub(super) retained: Retained,
}

impl<'a, S: MirrorStore> Writer<'a, S> {
    /// Reads the table's definition each time, so that none is ever outdated.
    pub(crate) async fn begin(
        store: &'a S,
        db: &'a mut S::Connection,
        mirror: &'a Mirror,
        state: State<'a>,
    ) -> Result<Self, MirrorError> {
        let table = super::check::describe::<S>(db, mirror).await?;
        Ok(Self { store, db, mirror, table, state, retained: Retained::default() })
    }

    /// Saves the state. The caller commits.
    pub(super) async fn finish(self) -> Result<(), MirrorError> {
        Ok(self.state.save::<S>(self.db).await?)
    }

    /// Applies the first events, and returns their number. It stops before one that fails, unless that is the first: those before
    /// a renamed column must be committed before the table is altered.
    pub(crate) async fn apply(&mut self, events: &[Received<'_>]) -> Result<usize, MirrorError> {
        let partitions = BTreeSet::from_iter(events.iter().map(|it| it.partition.clone()));
        self.state.lock_partitions::<S>(self.db, partitions).await?;
        let original =
            self.state.original::<S>(self.db, &Vec::from_iter(events.iter().map(|it| &*it.event))).await?;
        let steps = self.translate(events, original)?;
        self.load_overflow(&steps).await?;
        // All at once, because lanes that locked them in log order could deadlock.
        let key_changes = BTreeSet::from_iter(steps.iter().filter_map(|step| match &step.action {
            Action::Write { key_change, .. } => key_change.clone(),
            Action::Truncate => None,
        }));
        self.state.lock_key_changes::<S>(self.db, key_changes).await?;
        let (mut done, mut limit, began) = (0, steps.len(), Instant::now());
        while done < steps.len() && (done == 0 || began.elapsed() < TIME_BUDGET) {
            let run =
                Vec::from_iter(steps[done..].iter().take(limit).map_while(|step| self.independent(step)));
            let result = if run.len() > 1 {
                let changes = combine(run.iter().copied().flatten());
                self.write(&Vec::from_iter(changes.iter().map(|change| &**change))).await
            } else {
                self.apply_one(&steps[done]).await
            };
            match result {
                Ok(()) => {
                    let count = run.len().max(1);
                    let now = millis(OffsetDateTime::now_utc());
                    steps[done..][..count].iter().for_each(|step| self.record(step, now));
                    // Conflicts come in runs, and a larger set would only be refused again.
                    if self.independent(&steps[done]).is_some() {
                        limit = limit.saturating_mul(2);
                    }
                    done += count;
                }
                Err(error @ MirrorError::Database(_)) => return Err(error),
                Err(_) if run.len() > 1 => limit = run.len() / 2,
                Err(_) if done > 0 => break,
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    /// The lines that describe an event; none if it does not fit the table.
    pub(crate) fn preview(&self, event: &Event) -> Vec<String> {
        Translator { mirror: self.mirror, table: &self.table }
            .action(event)
            .map(|it| it.lines())
            .unwrap_or_default()
    }

    fn translate<'e>(
        &self,
        events: &'e [Received<'e>],
        mut original: Original,
    ) -> Result<Vec<Step<'e>>, MirrorError> {
        let translator = Translator { mirror: self.mirror, table: &self.table };
        let mut last_deleted: HashMap<_, _> =
            self.state.partitions.iter().map(|(name, it)| (name, it.deleted.clone())).collect();
        let mut steps = Vec::with_capacity(events.len());
        for received @ Received { event, partition, key, .. } in events {
            let deleted = (event.operation == Operation::Delete).then(|| digest(*key));
            let previous = last_deleted.insert(partition, deleted.clone()).flatten();
            // After its delete, a tombstone adds nothing, so its key may have any format.
            let is_redundant = event.operation == Operation::Tombstone && previous == Some(digest(*key));
            let action = if is_redundant {
                Ok(Action::NONE)
            } else {
                original.check(event, self.mirror).and_then(|()| translator.action(event))
            };
            let action = match action {
                Err(_) if !steps.is_empty() => break,
                action => action?,
            };
            original.record(event, self.mirror);
            steps.push(Step { received, deleted, action });
        }
        Ok(steps)
    }

    /// Loads the deferred changes of the steps' rows that are not in their partitions' records.
    async fn load_overflow(&mut self, steps: &[Step<'_>]) -> Result<(), MirrorError> {
        let mut names = BTreeSet::new();
        for Step { received: Received { partition, .. }, action, .. } in steps {
            let has_overflow = self.state.partitions.get(partition).is_some_and(|it| it.overflow > 0);
            if has_overflow && let Action::Write { changes, .. } = action {
                names.extend(changes.iter().map(|change| overflow_name(partition, &change.key)));
            }
        }
        Ok(self.state.load_overflow::<S>(self.db, names).await?)
    }

    /// The changes of a step that needs nothing from the state, and so can be part of a set.
    fn independent<'s>(&self, step: &'s Step<'_>) -> Option<&'s [Change]> {
        let partition = self.state.partitions.get(&step.received.partition)?;
        match &step.action {
            Action::Write { .. } if partition.skips(Position::of(&step.received.event)) => Some(&[]),
            Action::Write { changes, key_change: None } => {
                changes.iter().all(|it| partition.deferred_change(&it.key).is_none()).then_some(changes)
            }
            _ => None,
        }
    }

    fn record(&mut self, step: &Step<'_>, now: i64) {
        let Received { event, partition, .. } = step.received;
        let partition = self.state.partition(partition);
        partition.deleted.clone_from(&step.deleted);
        partition.progress.pass(step.received, self.retained, now);
        if !self.mirror.skips(event) {
            // Each of several merged tables has a snapshot of its own.
            let has_rows = partition.newest.is_some() && !self.mirror.merges;
            partition.progress.apply(event.cause, self.retained, has_rows);
        }
        if step.action.writes_row() {
            partition.newest = partition.newest.max(Some(Position::of(event)));
            let fields = event.after.iter().map(|field| &field.name);
            // Only a connector sends whole rows.
            if event.connector.is_some() && partition.fields.iter().ne(fields.clone()) {
                let earlier = std::mem::replace(&mut partition.fields, fields.cloned().collect());
                self.warn_of_absent_fields(&earlier, event);
            }
        }
        self.state.original_mut().record(event, self.mirror);
    }

    /// PostgreSQL publishes a generated column only in snapshots. That looks like a dropped column, which must not stop the mirror.
    fn warn_of_absent_fields(&self, earlier: &[SmolStr], event: &Event) {
        let column = |field: &str| self.table.column(self.mirror.column_name(field)?);
        let present = Vec::from_iter(event.after.iter().filter_map(|it| Some(&column(&it.name)?.name)));
        let columns = earlier.iter().filter_map(|field| column(field));
        for absent in columns.filter(|it| !it.is_generated && !present.contains(&&it.name)) {
            command::warn(format!(
                "warning: the events no longer have a field for {}.{}, which keeps its old values; if the original generates \
                 that column, generate it in the copy too, and if the original has dropped it, drop it",
                self.table.quoted,
                inert(&absent.quoted)
            ));
        }
    }

    async fn write(&mut self, changes: &[&Change]) -> Result<(), MirrorError> {
        statements::write(self.store, self.db, &self.table, changes).await
    }

    async fn apply_one(&mut self, step: &Step<'_>) -> Result<(), MirrorError> {
        let Action::Write { changes, key_change } = &step.action else { return self.truncate(step).await };
        if self.state.partition(&step.received.partition).skips(Position::of(&step.received.event)) {
            return Ok(());
        }
        for change in changes {
            match key_change {
                Some(name) => self.change_key(step, change.clone(), name).await?,
                None => self.write_or_defer(&step.received.partition, change).await?,
            }
        }
        Ok(())
    }

    /// A truncation is in one partition, but deletes the rows of all. The others then skip their earlier events.
    async fn truncate(&mut self, step: &Step<'_>) -> Result<(), MirrorError> {
        let own = &step.received.partition;
        let position = Position::of(&step.received.event);
        let names = self.state.source::<S>(self.db).await?.partitions.clone();
        self.state.lock_partitions::<S>(self.db, names).await?;
        let partitions = &mut self.state.partitions;
        if partitions.values().all(|it| it.truncation == Some(position) || it.skips(position)) {
            return Ok(());
        }
        if partitions
            .iter()
            .any(|(name, it)| name != own && it.newest.is_some_and(|it| !it.precedes(position)))
        {
            return Err(MirrorError::Invalid(format!(
                "the truncation of {} would delete later rows from another partition; once the other partitions have caught up, \
                 empty the table, discard this message and have the connector take a snapshot; a topic with one partition avoids this",
                self.table.quoted
            )));
        }
        statements::delete_all::<S>(self.db, &self.table).await?;
        // A single partition needs only its own order, whatever the positions are.
        let skipped = (partitions.len() > 1).then_some(position);
        for partition in partitions.values_mut() {
            partition.truncation = skipped;
        }
        self.state.clear_deferred::<S>(self.db).await?;
        self.state.source::<S>(self.db).await?.truncation = Some(position);
        Ok(())
    }
}
