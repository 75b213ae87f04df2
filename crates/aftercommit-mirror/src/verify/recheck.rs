//! Tells differences from lag.
//!
//! A suspect is read again from both tables until each of its values has been equal once, or has changed in both. What remains after
//! the wait is a difference. The wait starts again whenever the mirror applies a change from before the suspect was found.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use aftercommit::Subscription;
use aftercommit::sql::sqlx;
use aftercommit_diagnostics::command;
use aftercommit_diagnostics::command::{CommandError, error_code};
use tokio::time::{Instant, sleep};

use super::report::{Difference, Outcome};
use super::{COPY, ORIGINAL, Side, Tables, read_failed};
use crate::Database;
use crate::change::Key;
use crate::history::Progress;
use crate::state::{PARTITION, Partition, parse};
use crate::target::reader::{Cells, TextRow};

const KEYS_PER_QUERY: usize = 1000;

/// At this size of the suspects, the scan stops until they are decided.
const MAX_BYTES: usize = 24 << 20;

const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// A hash of each value in a row. It is empty if the row does not exist.
type Digests = Vec<u64>;

struct Suspect {
    /// The table whose scan found it.
    side: usize,
    /// In each table's notation, unless that table cannot have it.
    keys: [Option<Key>; 2],
    exists: [bool; 2],
    /// The values that have differed each time.
    cells: Vec<Cell>,
}

struct Cell {
    column: usize,
    /// As they were first read.
    digests: [Option<u64>; 2],
    has_changed: [bool; 2],
}

impl Suspect {
    /// Returns whether it has dropped a value because that changes in both tables.
    fn update(&mut self, rows: &[Digests; 2]) -> bool {
        self.exists = rows.each_ref().map(|row| !row.is_empty());
        // The original's scan covers each of its rows.
        if self.side == COPY && self.exists[ORIGINAL] {
            self.cells.clear();
        }
        let mut is_changing = false;
        self.cells.retain_mut(|cell| {
            let digests = rows.each_ref().map(|row| row.get(cell.column).copied());
            for side in [ORIGINAL, COPY] {
                cell.has_changed[side] |= digests[side] != cell.digests[side];
            }
            let differs = digests[ORIGINAL] != digests[COPY];
            is_changing |= differs && cell.has_changed == [true; 2];
            differs && cell.has_changed != [true; 2]
        });
        is_changing
    }

    fn size(&self) -> usize {
        let keys = self.keys.iter().flatten().flatten().map(|part| part.len() + 2 * size_of::<String>());
        2 * size_of::<Self>() + keys.sum::<usize>() + self.cells.capacity() * size_of::<Cell>()
    }
}

pub(super) struct Recheck<'a> {
    tables: &'a Tables,
    copy: &'a Database,
    subscription: &'a Subscription,
    wait: Duration,
    outcome: Outcome,
    suspects: Vec<Suspect>,
    bytes: usize,
    hasher: RandomState,
    began: Instant,
    next_progress: Instant,
}

impl<'a> Recheck<'a> {
    pub(super) fn new(
        tables: &'a Tables,
        copy: &'a Database,
        subscription: &'a Subscription,
        wait: Duration,
        outcome: Outcome,
    ) -> Self {
        let began = Instant::now();
        let hasher = RandomState::new();
        let next_progress = began + PROGRESS_INTERVAL;
        Self {
            tables,
            copy,
            subscription,
            wait,
            outcome,
            suspects: Vec::new(),
            bytes: 0,
            hasher,
            began,
            next_progress,
        }
    }

    pub(super) fn count_rows(&mut self, side: usize, count: usize) {
        self.outcome.rows[side] += count as u64;
        self.show_progress("");
    }

    fn show_progress(&mut self, more: &str) {
        if Instant::now() >= self.next_progress {
            self.next_progress = Instant::now() + PROGRESS_INTERVAL;
            let [original, copy] = self.outcome.rows;
            command::inform(format!(
                "{}: read {original} rows of the original and {copy} of the copy{more}",
                self.outcome.copy
            ));
        }
    }

    /// Checks the rows with these keys of one table. Returns the number that the other table lacks.
    pub(super) async fn add(&mut self, side: usize, keys: Vec<Cells>) -> Result<usize, CommandError> {
        let mut lacking = 0;
        for keys in keys.chunks(KEYS_PER_QUERY) {
            let mut suspects = Vec::from_iter(keys.iter().map(|key| self.suspect(side, key)));
            let rows = self.read(&suspects).await?;
            for (suspect, rows) in suspects.iter_mut().zip(&rows) {
                let cell = |column: usize| {
                    let digests = rows.each_ref().map(|row| row.get(column).copied());
                    Cell { column, digests, has_changed: [false; 2] }
                };
                suspect.cells.extend((0..self.tables.columns.len()).map(cell));
                suspect.update(rows);
                suspect.cells.shrink_to_fit();
                lacking += usize::from(!suspect.exists[1 - side]);
            }
            suspects.retain(|it| !it.cells.is_empty() && (side == ORIGINAL || self.outcome.finds_surplus));
            self.bytes += suspects.iter().map(Suspect::size).sum::<usize>();
            self.suspects.append(&mut suspects);
            if self.bytes > MAX_BYTES {
                self.decide().await?;
            }
        }
        Ok(lacking)
    }

    pub(super) async fn finish(mut self) -> Result<Outcome, CommandError> {
        self.decide().await?;
        Ok(self.outcome)
    }

    fn suspect(&self, side: usize, key: &Cells) -> Suspect {
        let own = Vec::from_iter(key.iter().map(|part| part.unwrap_or_default().to_owned()));
        let other =
            own.iter().zip(&self.tables.columns).map(|(part, column)| column.translate(side, part)).collect();
        let keys = if side == ORIGINAL { [Some(own), other] } else { [other, Some(own)] };
        Suspect { side, keys, exists: [false; 2], cells: Vec::new() }
    }

    async fn decide(&mut self) -> Result<(), CommandError> {
        if self.suspects.is_empty() {
            return Ok(());
        }
        let elapsed = i64::try_from(self.began.elapsed().as_millis()).unwrap_or(0);
        let found_at = self.tables.sides[ORIGINAL].selection.located.now + elapsed;
        let mut suspects = std::mem::take(&mut self.suspects);
        self.bytes = 0;
        let mut partitions = self.partitions().await?;
        let mut waiting_since = Instant::now();
        let mut pause = MIN_PAUSE;
        let mut is_due = false;
        while !suspects.is_empty() && !is_due {
            sleep(pause).await;
            let earlier = std::mem::replace(&mut partitions, self.partitions().await?);
            let is_behind = partitions.iter().any(|(name, now)| {
                let has_advanced = earlier.get(name).is_none_or(|it| it.events != now.events);
                has_advanced && now.changed_at.is_some_and(|time| time < found_at)
            });
            let round = Instant::now();
            if is_behind {
                waiting_since = round;
            }
            is_due = !is_behind && waiting_since.elapsed() >= self.wait;
            for suspects in suspects.chunks_mut(KEYS_PER_QUERY) {
                let rows = self.read(suspects).await?;
                for (suspect, rows) in suspects.iter_mut().zip(&rows) {
                    self.outcome.changing += u64::from(suspect.update(rows) && suspect.cells.is_empty());
                }
            }
            suspects.retain(|it| !it.cells.is_empty());
            let reason =
                if is_behind { "while the mirror catches up" } else { "in case the mirror is behind" };
            self.show_progress(&format!("; rechecking {} of them {reason}", suspects.len()));
            // The databases are idle for at least two thirds of the time.
            pause = (pause * 2).min(MAX_PAUSE).max(round.elapsed() * 2);
        }
        let number = |it: &Suspect| it.keys[it.side].as_ref().and_then(|key| key[0].parse::<i64>().ok());
        suspects.sort_by_cached_key(number);
        for suspect in suspects {
            self.report(suspect);
        }
        Ok(())
    }

    fn report(&mut self, Suspect { side, mut keys, exists, cells }: Suspect) {
        let name = |column: usize| self.tables.columns[column].name().to_owned();
        let key =
            keys[side].take().into_iter().flatten().enumerate().map(|(column, part)| (name(column), part));
        let difference = match exists {
            [true, false] => Difference::Missing,
            [false, _] => Difference::Surplus,
            [true, true] => Difference::Columns(cells.iter().map(|cell| name(cell.column)).collect()),
        };
        self.outcome.add(key.collect(), difference);
    }

    /// Without this, a copy that is only behind would be reported as different.
    async fn partitions(&self) -> Result<BTreeMap<String, Progress>, CommandError> {
        let records = self.copy.records(self.subscription, PARTITION).await?;
        Ok(records
            .iter()
            .filter_map(|it| Some((it.0.clone(), parse::<Partition>(it).ok()??.progress)))
            .collect())
    }

    async fn read(&self, suspects: &[Suspect]) -> Result<Vec<[Digests; 2]>, CommandError> {
        let (original, copy) =
            tokio::try_join!(self.read_side(ORIGINAL, suspects), self.read_side(COPY, suspects))?;
        Ok(original.into_iter().zip(copy).map(<[Digests; 2]>::from).collect())
    }

    async fn read_side(&self, side: usize, suspects: &[Suspect]) -> Result<Vec<Digests>, CommandError> {
        let Side { reader, selection } = &self.tables.sides[side];
        let keys = Vec::from_iter(
            suspects.iter().enumerate().filter_map(|(n, it)| Some((n, it.keys[side].as_ref()?))),
        );
        let mut rows = vec![Digests::new(); suspects.len()];
        let mut batches = vec![keys.as_slice()];
        let Self { tables, hasher, .. } = self;
        while let Some(batch) = batches.pop() {
            if batch.is_empty() {
                continue;
            }
            let mut found = |n: usize, row: TextRow| rows[batch[n].0] = digests(tables, hasher, side, &row);
            match reader.find(selection, &Vec::from_iter(batch.iter().map(|(_, key)| *key)), &mut found).await
            {
                // A key of the other table may be no value of this one's type, such as `uuid`. That row does not exist here.
                Err(error)
                    if is_data_exception(&error) && batch.iter().any(|(n, _)| suspects[*n].side != side) =>
                {
                    if batch.len() > 1 {
                        batches.extend(batch.chunks(batch.len().div_ceil(2)));
                    }
                }
                result => result.map_err(read_failed(side))?,
            }
        }
        Ok(rows)
    }
}

/// A row that was found has the key, so those values only show that it exists.
fn digests(tables: &Tables, hasher: &RandomState, side: usize, row: &TextRow) -> Digests {
    let values = tables.columns[tables.key_len..].iter().zip(row.values.iter());
    let values = values.map(|(column, text)| hasher.hash_one(format!("{:?}", column.value(side, text))));
    std::iter::repeat_n(0, tables.key_len).chain(values).collect()
}

fn is_data_exception(error: &sqlx::Error) -> bool {
    error_code(error).is_some_and(|code| code.len() == 5 && code.starts_with("22"))
}
