//! What a mirror remembers between transactions. Records are stored as JSON, so later releases must read these types.

use std::collections::{BTreeMap, BTreeSet};

use aftercommit::sql::sqlx;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use smol_str::SmolStr;

use super::change::{Change, Key, Row};
use super::event::Event;
use super::history::Progress;
use super::original::Original;
use super::records::{MAX_RECORDS, Record, Records, Scope};

/// The prefixes of the records' names.
pub(super) const PARTITION: &str = "partition:";
pub(super) const KEY_CHANGE: &str = "key_change:";
pub(super) const OVERFLOW: &str = "deferred:";

pub(super) const SOURCE: &str = "source";

/// The deferred changes in a partition's own record, which each transaction rewrites. Further ones have a record each.
///
/// A stored record may have more, which its next transaction moves out.
const MAX_INLINE: usize = if cfg!(test) { 1 } else { 100 };

/// Where an event is in the original's log. It orders only a truncation against the events of other partitions: a truncation
/// locks its table, so no transaction spans it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) time: Option<i64>,
    pub(super) log: Option<(u64, u64)>,
}

impl Position {
    pub(super) const fn of(event: &Event) -> Self {
        Self { time: event.time, log: event.log_position }
    }

    /// Whether it is known to be earlier. The time must agree, because a log starts again on a new server.
    pub(super) fn precedes(self, other: Self) -> bool {
        match (self.log.zip(other.log), self.time.zip(other.time)) {
            (Some((log, other_log)), _) => log < other_log && self.time <= other.time,
            (None, times) => times.is_some_and(|(time, other_time)| time < other_time),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Source {
    #[serde(flatten)]
    pub(super) original: Original,
    /// The names of all partitions' records.
    pub(super) partitions: BTreeSet<String>,
    /// The latest truncation, which a partition inherits with its first event.
    pub(super) truncation: Option<Position>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Partition {
    /// A copy of the source's, so that lanes need not lock that record.
    #[serde(flatten)]
    original: Original,
    /// The newest event that wrote a row.
    pub(super) newest: Option<Position>,
    /// Events before it are skipped.
    pub(super) truncation: Option<Position>,
    /// If the last event was a delete, the digest of its message's key.
    pub(super) deleted: Option<String>,
    /// At most one for each row. A transaction also has here the overflow that it has [loaded](State::load_overflow).
    ///
    /// Stored records may have the alias.
    #[serde(alias = "first_deferred")]
    pub(super) deferred: Vec<Deferred>,
    /// The number of further deferred changes.
    #[serde(default)]
    pub(super) overflow: usize,
    #[serde(default)]
    pub(super) progress: Progress,
    /// The names of the fields in the connector's last row.
    #[serde(default)]
    pub(super) fields: Vec<SmolStr>,
}

/// A change that cannot be written before other events are.
#[derive(Serialize, Deserialize)]
pub(super) struct Deferred {
    pub(super) change: Change,
    pub(super) reason: String,
    /// In seconds since 1970.
    pub(super) since: i64,
}

impl Partition {
    pub(super) fn deferred_change(&self, key: &Key) -> Option<&Change> {
        self.deferred.iter().map(|it| &it.change).find(|change| change.key == *key)
    }

    pub(super) const fn deferred_count(&self) -> usize {
        self.deferred.len() + self.overflow
    }

    pub(super) fn skips(&self, position: Position) -> bool {
        self.truncation.is_some_and(|truncation| position.precedes(truncation))
    }
}

/// Joins the delete and the insert of a key change, which may arrive in either order. It is kept for their resends, by which
/// time the old key may belong to another row.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct KeyChange {
    /// From the delete.
    pub(super) old_row: Option<Row>,
    /// From the insert: the columns that it lacks.
    pub(super) needed: Option<Vec<SmolStr>>,
}

/// The records that one transaction has locked.
pub(crate) struct State<'a> {
    /// `None` keeps the records in memory.
    scope: Option<&'a Scope>,
    /// As they were read.
    stored: BTreeMap<String, String>,
    source: Source,
    pub(super) partitions: BTreeMap<String, Partition>,
    key_changes: BTreeMap<String, KeyChange>,
}

impl<'a> State<'a> {
    pub(crate) fn new(scope: Option<&'a Scope>) -> Self {
        let (stored, source, partitions, key_changes) = Default::default();
        Self { scope, stored, source, partitions, key_changes }
    }

    /// Returns those that were not locked before, with `None` for a new one.
    async fn lock<S: Records, T: DeserializeOwned>(
        &mut self,
        db: &mut S::Connection,
        names: BTreeSet<String>,
    ) -> Result<Vec<(String, Option<T>)>, sqlx::Error> {
        let names = Vec::from_iter(names.into_iter().filter(|name| !self.stored.contains_key(name)));
        let records = match self.scope {
            Some(scope) if !names.is_empty() => S::lock(db, scope, &names).await?,
            _ => names.into_iter().map(|name| (name, String::new())).collect(),
        };
        let parsed = records.iter().map(|record| Ok((record.0.clone(), parse(record)?))).collect();
        self.stored.extend(records);
        parsed
    }

    pub(super) async fn source<S: Records>(
        &mut self,
        db: &mut S::Connection,
    ) -> Result<&mut Source, sqlx::Error> {
        if let Some((_, Some(source))) = self.lock::<S, _>(db, [SOURCE.to_owned()].into()).await?.pop() {
            self.source = source;
        }
        Ok(&mut self.source)
    }

    pub(super) async fn lock_partitions<S: Records>(
        &mut self,
        db: &mut S::Connection,
        names: BTreeSet<String>,
    ) -> Result<(), sqlx::Error> {
        for (name, known) in self.lock::<S, Partition>(db, names).await? {
            let partition = if let Some(known) = known {
                known
            } else {
                let source = self.source::<S>(db).await?;
                let mut partition = Partition { truncation: source.truncation, ..Partition::default() };
                partition.progress.awaits_first_event = source.partitions.is_empty();
                source.partitions.insert(name.clone());
                partition
            };
            self.partitions.insert(name, partition);
        }
        Ok(())
    }

    /// Moves the changes in these [records](overflow_name), if they exist, to their partitions.
    pub(super) async fn load_overflow<S: Records>(
        &mut self,
        db: &mut S::Connection,
        names: BTreeSet<String>,
    ) -> Result<(), sqlx::Error> {
        self.lock_partitions::<S>(db, names.iter().map(|name| overflow_partition(name).to_owned()).collect())
            .await?;
        for (name, found) in self.lock::<S, Deferred>(db, names).await? {
            let partition = self.partition(overflow_partition(&name));
            partition.overflow = partition.overflow.saturating_sub(found.iter().len());
            partition.deferred.extend(found);
        }
        Ok(())
    }

    /// Drops every deferred change. All partitions must be locked.
    pub(super) async fn clear_deferred<S: Records>(
        &mut self,
        db: &mut S::Connection,
    ) -> Result<(), sqlx::Error> {
        if let Some(scope) = self.scope.filter(|_| self.partitions.values().any(|it| it.overflow > 0)) {
            S::remove_all(db, scope, OVERFLOW).await?;
            self.stored.retain(|name, _| !name.starts_with(OVERFLOW));
        }
        for partition in self.partitions.values_mut() {
            partition.deferred.clear();
            partition.overflow = 0;
        }
        Ok(())
    }

    /// The original with which to compare these events. If they could add to it, the source stays locked, so that only one lane does.
    pub(super) async fn original<S: Records>(
        &mut self,
        db: &mut S::Connection,
        events: &[&Event],
    ) -> Result<Original, sqlx::Error> {
        let mut copies = self.partitions.values().map(|it| &it.original);
        if let Some(original) = copies.find(|it| !events.iter().any(|event| it.lacks_name_of(event))) {
            return Ok(original.clone());
        }
        let original = self.source::<S>(db).await?.original.clone();
        self.partitions.values_mut().for_each(|it| it.original.clone_from(&original));
        Ok(original)
    }

    /// A change is saved only if [`original`](Self::original) has locked the source.
    pub(super) const fn original_mut(&mut self) -> &mut Original {
        &mut self.source.original
    }

    /// A partition that is [locked](Self::lock_partitions).
    pub(super) fn partition(&mut self, name: &str) -> &mut Partition {
        self.partitions.entry(name.to_owned()).or_default()
    }

    pub(super) async fn lock_key_changes<S: Records>(
        &mut self,
        db: &mut S::Connection,
        names: BTreeSet<String>,
    ) -> Result<(), sqlx::Error> {
        let locked = self.lock::<S, KeyChange>(db, names).await?;
        self.key_changes.extend(locked.into_iter().filter_map(|(name, known)| Some((name, known?))));
        Ok(())
    }

    pub(super) async fn key_change<S: Records>(
        &mut self,
        db: &mut S::Connection,
        name: &str,
    ) -> Result<&mut KeyChange, sqlx::Error> {
        self.lock_key_changes::<S>(db, [name.to_owned()].into()).await?;
        Ok(self.key_changes.entry(name.to_owned()).or_default())
    }

    /// Why each deferred change of the locked partitions is not written.
    pub(crate) fn deferred_reasons(&self) -> impl Iterator<Item = &str> {
        self.partitions.values().flat_map(|it| &it.deferred).map(|it| it.reason.as_str())
    }

    /// Writes the records that have changed.
    pub(super) async fn save<S: Records>(mut self, db: &mut S::Connection) -> Result<(), sqlx::Error> {
        let Some(scope) = self.scope else { return Ok(()) };
        let mut records = Vec::new();
        if self.stored.contains_key(SOURCE) {
            records.push(record(SOURCE, &self.source)?);
        }
        for (name, partition) in &mut self.partitions {
            for deferred in partition.deferred.drain(partition.deferred.len().min(MAX_INLINE)..) {
                records.push(record(&overflow_name(name, &deferred.change.key), &deferred)?);
                partition.overflow += 1;
            }
            records.push(record(name, partition)?);
        }
        for (name, key_change) in &self.key_changes {
            records.push(record(name, key_change)?);
        }
        records.retain(|(name, value)| self.stored.remove(name).as_ref() != Some(value));
        if !records.is_empty() {
            S::save(db, scope, &records).await?;
        }
        let obsolete = Vec::from_iter(self.stored.into_keys().filter(|name| name.starts_with(OVERFLOW)));
        for names in obsolete.chunks(MAX_RECORDS) {
            S::remove(db, scope, names, None).await?;
        }
        Ok(())
    }
}

/// The name of the record for a row's deferred change, if that is not in its partition's.
pub(super) fn overflow_name(partition: &str, key: &Key) -> String {
    format!("{OVERFLOW}{partition}:{}", digest(key.iter().map(String::as_bytes)))
}

fn overflow_partition(name: &str) -> &str {
    name.trim_start_matches(OVERFLOW).rsplit_once(':').unwrap_or_default().0
}

fn record(name: &str, value: &impl Serialize) -> Result<Record, sqlx::Error> {
    Ok((name.to_owned(), serde_json::to_string(value).map_err(|error| sqlx::Error::Encode(error.into()))?))
}

/// `None` for a record that was never saved.
pub(super) fn parse<T: DeserializeOwned>((name, value): &Record) -> Result<Option<T>, sqlx::Error> {
    let invalid = |error| {
        sqlx::Error::InvalidArgument(format!("the record {name} of inbox_mirror is invalid: {error}"))
    };
    (!value.is_empty()).then(|| serde_json::from_str(value).map_err(invalid)).transpose()
}

/// Records and message ids contain it, so it must not change.
pub(super) fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> String {
    let add =
        |hash: Sha256, part: &[u8]| hash.chain_update((part.len() as u64).to_be_bytes()).chain_update(part);
    let hash = parts.into_iter().fold(Sha256::new(), add).finalize();
    hex::encode(&hash[..16])
}
