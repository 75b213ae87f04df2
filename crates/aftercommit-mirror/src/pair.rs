//! Finds a mirror's original and its copy, and matches their columns.

use std::fmt;

use aftercommit::Subscription;
use aftercommit::sql::sqlx;
use aftercommit_diagnostics::DatabaseKind;
use aftercommit_diagnostics::command::CommandError;

use super::Mirror;
use super::state::{SOURCE, parse};
use super::table::{Column, Table};
use super::target::reader::Located;
use crate::Database;

pub(super) const READ_ADVICE: &str = "fix the cause named above; the role needs SELECT on the table, and no row-level security may apply to it";

/// The types that Debezium restates, so that a column of another type stores them in another notation than the original prints.
const RESTATED: &str = "hstore tstzrange point geometry geography vector halfvec sparsevec linestring polygon multipoint \
                        multilinestring multipolygon geomcollection geometrycollection";

/// A mirror's original and its copy.
pub struct Pair<'a> {
    pub(super) subscription: &'a Subscription,
    pub(super) mirror: &'a Mirror,
    pub(super) original: Located,
    /// `None` if it does not exist.
    pub(super) copy: Option<Located>,
}

/// The two databases of a comparison.
#[derive(Debug)]
pub struct Databases {
    /// The one that the connector reads.
    pub original: Original,
    /// The one that the mirror writes.
    pub copy: Database,
}

/// The original's database.
#[derive(Debug)]
pub struct Original {
    /// It is only read.
    pub database: Database,
    /// PostgreSQL or MySQL.
    pub kind: DatabaseKind,
    /// Where it is, without credentials.
    pub name: String,
    /// The server's host and port.
    pub address: (String, u16),
}

/// Whether the two columns' values cannot be compared, although a mirror can copy them.
pub(super) fn is_restated(original: &Column, copy: &Column) -> bool {
    original.is_one_of(RESTATED) && original.type_name() != copy.type_name()
}

impl<'a> Pair<'a> {
    /// Without `table`, the original is the table that the events have named, or else the one that the source or the copy is named after.
    ///
    /// # Errors
    ///
    /// If no such original exists, or a definition or the mirror's records cannot be read.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it only reads.
    pub async fn find(
        databases: &Databases,
        (subscription, mirror): (&'a Subscription, &'a Mirror),
        table: Option<&str>,
    ) -> Result<Self, CommandError> {
        let failed = |what| {
            CommandError::context_or::<sqlx::Error>(
                format!("failed to read the definition of {what}"),
                READ_ADVICE,
            )
        };
        let copy = databases.copy.reader().locate(&mirror.table).await.map_err(failed("the copy"))?;
        // Without the recorded name, another table could be taken for the original, so no error is ignored.
        let records = databases.copy.records(subscription, SOURCE).await?;
        let recorded = records.first().map_or(Ok(None), parse::<crate::original::Original>);
        let recorded =
            recorded.map_err(CommandError::context("failed to find the original"))?.unwrap_or_default();
        let kind = databases.original.kind;
        let names = match (table, &recorded.table) {
            (Some(table), _) => vec![table.to_owned()],
            (None, Some(name)) => vec![last_parts(kind, name)],
            (None, None) => vec![last_parts(kind, topic_of(subscription)), mirror.table.clone()],
        };
        for name in &names {
            let found =
                databases.original.database.reader().locate(name).await.map_err(failed("the original"))?;
            let Some(original) =
                found.filter(|it| !copy.as_ref().is_some_and(|copy| is_same_table(it, copy)))
            else {
                continue;
            };
            if let Some(database) =
                recorded.database.filter(|it| *it != original.database && table.is_none() && !mirror.merges)
            {
                return Err(CommandError::Usage(format!(
                    "the events of {} are from the database {database}, not {}; correct --original, or pass --table to use it anyway",
                    subscription.source, original.database
                )));
            }
            return Ok(Self { subscription, mirror, original, copy });
        }
        Err(CommandError::Usage(format!(
            "found no original of {} under the name {} in {}; correct --original or the role's privileges, or pass --table \
             with another table than the copy",
            mirror.table,
            names.join(" or "),
            databases.original.name
        )))
    }

    /// The original's name in events and in the connector's settings.
    pub(super) fn original_name(&self) -> String {
        format!("{}.{}", self.original.schema, self.original.name)
    }

    /// The original's columns that are not excluded, each with the copy's if that has one.
    pub(super) fn columns(&self) -> impl Iterator<Item = (&Column, Option<&Column>)> {
        let copy = self.copy.as_ref().map(|it| &it.table);
        self.original.table.columns.iter().filter_map(move |column| {
            let name = self.mirror.column_name(&column.name)?;
            Some((column, copy.and_then(|it| it.column(name))))
        })
    }

    pub(super) fn excluded_columns(&self) -> impl Iterator<Item = &Column> {
        self.original.table.columns.iter().filter(|column| self.mirror.column_name(&column.name).is_none())
    }

    /// If the tables do not have the same primary key, the difference and its fix.
    pub(super) fn key_mismatch(&self) -> Option<(String, &'static str)> {
        let original = &self.original.table;
        if original.key().next().is_none() {
            let what = format!("{} has no primary key, so equal rows cannot be told apart", original.quoted);
            return Some((what, "add one with ALTER TABLE … ADD PRIMARY KEY, and give the copy the same"));
        }
        let copy = &self.copy.as_ref()?.table;
        let shared =
            self.columns().filter(|(own, copy)| own.is_key && copy.is_some_and(|it| it.is_key)).count();
        let key = |table: &Table| Vec::from_iter(table.key().map(|it| it.quoted.as_str())).join(", ");
        [original, copy].iter().any(|it| it.key().count() != shared).then(|| {
            let what = format!(
                "the original's primary key is ({}), but the copy's is ({})",
                key(original),
                key(copy)
            );
            (what, "give the copy the original's primary key, or set `rename` in the config file")
        })
    }
}

impl fmt::Debug for Pair<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pair").field("mirror", &self.mirror).finish_non_exhaustive()
    }
}

/// On a broker that routes messages, a topic's source is a queue that is named after it.
pub(crate) fn topic_of(subscription: &Subscription) -> &str {
    let topic = subscription.source.strip_suffix(&format!(".{}", subscription.consumer));
    topic
        .filter(|topic| subscription.bindings.iter().any(|it| it.from == *topic))
        .unwrap_or(&subscription.source)
}

/// The last two parts of a name such as `shop.public.products`, as SQL writes them.
fn last_parts(database: DatabaseKind, name: &str) -> String {
    let parts = Vec::from_iter(name.split('.').map(|part| database.quote(part)));
    parts[parts.len().saturating_sub(2)..].join(".")
}

/// A comparison of the copy with itself would find no difference.
fn is_same_table(a: &Located, b: &Located) -> bool {
    [&a.server, &a.database, &a.schema, &a.name] == [&b.server, &b.database, &b.schema, &b.name]
}

#[cfg(test)]
#[cfg(feature = "sqlite")]
mod tests {
    use aftercommit::sql::{SqliteInbox, SqliteInboxOptions};

    use super::*;
    use crate::MirrorDatabase as _;

    #[tokio::test]
    async fn original_is_guessed_if_the_records_are_missing_but_not_if_they_are_unreadable() {
        let folder = tempfile::tempdir().unwrap();
        let store =
            SqliteInbox::open(folder.path().join("a.db"), SqliteInboxOptions::default()).await.unwrap();
        sqlx::raw_sql("CREATE TABLE t (id integer PRIMARY KEY)").execute(store.pool()).await.unwrap();
        let original = Original {
            database: store.for_mirrors(),
            kind: DatabaseKind::Sqlite,
            name: "a.db".to_owned(),
            address: Default::default(),
        };
        let databases = Databases { original, copy: store.for_mirrors() };
        let subscription = Subscription::new("c", "t").unwrap();
        let mirror = Mirror::new("copy".to_owned());
        let pair = Pair::find(&databases, (&subscription, &mirror), None).await.unwrap();
        assert_eq!(pair.original.table.quoted, "\"t\"");

        // Reading the value fails with SQLITE_TOOBIG.
        let unreadable = "CREATE VIEW inbox_mirror (consumer_name, source, name, value) \
            AS SELECT 'c', 't', 'source', zeroblob(1 << 40)";
        sqlx::raw_sql(unreadable).execute(store.pool()).await.unwrap();
        let error = Pair::find(&databases, (&subscription, &mirror), None).await.unwrap_err().to_string();
        assert!(error.starts_with("failed to read the table inbox_mirror: "), "{error}");
    }
}
