//! Reads an original or a copy, with no privilege but SELECT. Each call is one short transaction, so no snapshot lasts.

use std::borrow::Cow;
use std::ops::Range;

use aftercommit::sql::sqlx;
use async_trait::async_trait;
use futures_util::TryStreamExt as _;
use futures_util::stream::BoxStream;

use super::Rows;
use crate::change::Key;
use crate::table::{Column, Table};

/// Neither byte occurs in UTF-8.
const END: u8 = 0xff;
const NULL: u8 = 0xfe;

/// A table, and where it is.
pub(crate) struct Located {
    pub(crate) table: Table,
    /// The names of the primary key's columns, in the order of its index.
    pub(crate) key_order: Vec<String>,
    /// The schema, or MySQL's database.
    pub(crate) schema: String,
    pub(crate) name: String,
    pub(crate) database: String,
    /// It is the same at each of a server's addresses.
    pub(crate) server: String,
    /// The server's time, in milliseconds since 1970.
    pub(crate) now: i64,
}

impl Located {
    /// `place` has the text of the fields from `schema` on.
    pub(super) fn new(table: Table, key_order: &[Vec<String>], place: &[Vec<String>]) -> Self {
        let [schema, name, database, server, now] = place.concat().try_into().unwrap_or_default();
        Self {
            table,
            key_order: key_order.concat(),
            schema,
            name,
            database,
            server,
            now: now.parse().unwrap_or(0),
        }
    }
}

/// The columns to read from a table, of which the primary key's are the first.
pub(crate) struct Selection {
    pub(crate) located: Located,
    pub(crate) columns: Vec<Column>,
}

impl Selection {
    pub(super) const fn key_len(&self) -> usize {
        self.located.key_order.len()
    }

    /// The primary key's columns in the order of its index, each with its place in a row.
    pub(super) fn order(&self) -> Vec<(usize, &Column)> {
        let find = |name: &String| self.columns.iter().enumerate().find(|(_, column)| column.name == *name);
        self.located.key_order.iter().filter_map(find).collect()
    }

    pub(super) fn keys<'a>(&'a self, keys: &[&'a Key]) -> Rows<'a> {
        let values = keys.iter().map(|key| key.iter().map(|it| Some(it.as_str())).collect());
        Rows { columns: self.columns[..self.key_len()].iter().collect(), values: values.collect() }
    }

    /// Passes each row to `take` until that returns `false`, and returns the last one that it took. `text` reads a row's nth value.
    pub(super) async fn read<R>(
        &self,
        mut rows: BoxStream<'_, Result<R, sqlx::Error>>,
        text: impl for<'r> Fn(&'r R, usize) -> Result<Option<Cow<'r, str>>, sqlx::Error>,
        mut take: impl FnMut(&R, TextRow) -> Result<bool, sqlx::Error>,
    ) -> Result<Option<R>, sqlx::Error> {
        let mut buffer = Vec::new();
        let mut last_taken = None;
        while let Some(row) = rows.try_next().await? {
            let mut pack = |places: Range<usize>| {
                buffer.clear();
                for place in places {
                    buffer.extend_from_slice(text(&row, place)?.as_deref().map_or(&[NULL], str::as_bytes));
                    buffer.push(END);
                }
                Ok::<_, sqlx::Error>(Cells(buffer.as_slice().into()))
            };
            let key = pack(0..self.key_len())?;
            let values = pack(self.key_len()..self.columns.len())?;
            if !take(&row, TextRow { key, values })? {
                break;
            }
            last_taken = Some(row);
        }
        Ok(last_taken)
    }
}

/// The text of several values in one allocation, which most comparisons need not divide.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct Cells(Box<[u8]>);

impl Cells {
    /// `None` is NULL.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Option<&str>> {
        self.0.split_inclusive(|byte| *byte == END).map(|cell| str::from_utf8(&cell[..cell.len() - 1]).ok())
    }
}

pub(crate) struct TextRow {
    pub(crate) key: Cells,
    pub(crate) values: Cells,
}

impl TextRow {
    /// About the memory that it takes in a map.
    pub(crate) fn size(&self) -> usize {
        self.key.0.len() + self.values.0.len() + 3 * size_of::<Self>()
    }
}

/// Takes the rows of a scan. Once it returns `false`, it has not taken that row, and wants no more.
pub(crate) type Keep<'a> = &'a mut (dyn FnMut(TextRow) -> bool + Send);

/// Takes each row that exists, with the index of its key.
pub(crate) type Found<'a> = &'a mut (dyn FnMut(usize, TextRow) + Send);

/// Values are text, as the database prints them in UTC. Rows are passed on as they arrive, because each may be large.
#[async_trait]
pub(crate) trait Reader: Send + Sync {
    /// `None` if there is no such table. The name is first taken literally, and then as SQL.
    async fn locate(&self, name: &str) -> Result<Option<Located>, sqlx::Error>;

    /// Reads up to `limit` rows in the order of the primary key. `cursor` is empty at first, and moves to the last row that was kept.
    async fn scan(
        &self,
        selection: &Selection,
        cursor: &mut Key,
        limit: usize,
        keep: Keep<'_>,
    ) -> Result<(), sqlx::Error>;

    /// Reads the rows with exactly these keys, of which there are at most 1,000.
    async fn find(&self, selection: &Selection, keys: &[&Key], found: Found<'_>) -> Result<(), sqlx::Error>;

    /// Runs a query whose parameters and columns are text. NULL is returned as an empty string.
    async fn query(&self, sql: &str, parameters: &[&str]) -> Result<Vec<Vec<String>>, sqlx::Error>;
}

/// The result of [`Reader::query`].
pub(super) fn texts<R: sqlx::Row>(rows: &[R]) -> Result<Vec<Vec<String>>, sqlx::Error>
where
    usize: sqlx::ColumnIndex<R>,
    for<'r> String: sqlx::Decode<'r, R::Database>,
{
    let text = |row: &R, n| Ok(row.try_get_unchecked::<Option<String>, _>(n)?.unwrap_or_default());
    rows.iter().map(|row| (0..row.len()).map(|n| text(row, n)).collect()).collect()
}
