//! [`Records`] on each database.
//!
//! Names are literals, so that a read takes one round trip and needs no transaction behind a pooler. Values hold the users' data, and
//! are bound.

use std::time::Duration;

use aftercommit::core::StoreError;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Executor as _, QueryBuilder};
use async_trait::async_trait;

use super::{MAX_RECORDS, Record, Records, Scope};

/// The size of the values in one statement, unless a single one is larger. MySQL limits a packet's size.
const MAX_BYTES: usize = 1 << 20;

pub(crate) struct Syntax {
    /// A text literal, from the hexadecimal digits of its UTF-8.
    from_hex: fn(&str) -> String,
    now: &'static str,
    seconds_ago: fn(f64) -> String,
    is_mysql: bool,
}

impl Syntax {
    pub(super) fn text(&self, text: &str) -> String {
        (self.from_hex)(&hex::encode(text))
    }

    /// A FROM clause for the mirror's records, which a further condition must follow.
    pub(super) fn within(&self, Scope { table, consumer, source }: &Scope) -> String {
        format!(
            "FROM {table} WHERE consumer_name = {} AND source = {} AND",
            self.text(consumer.as_str()),
            self.text(source)
        )
    }

    pub(super) fn has_prefix(&self, prefix: &str) -> String {
        let mut start = prefix.chars();
        let next = start.next_back().and_then(|last| (last..=char::MAX).nth(1));
        let end = next.map(|next| format!(" AND name < {}", self.text(&format!("{}{next}", start.as_str()))));
        format!("name >= {}{}", self.text(prefix), end.unwrap_or_default())
    }

    pub(super) fn is_older(&self, age: Duration) -> String {
        format!("updated_at < {}", (self.seconds_ago)(age.as_secs_f64()))
    }

    pub(super) fn select(&self, scope: &Scope, value: &str, condition: &str, limit: Option<usize>) -> String {
        let limit = limit.map(|limit| format!(" LIMIT {limit}")).unwrap_or_default();
        // Without autocommit, the connection would keep its snapshot.
        let commit = if self.is_mysql { "; COMMIT" } else { "" };
        format!("SELECT name, {value} {} {condition} ORDER BY name{limit}{commit}", self.within(scope))
    }

    /// The update of an existing record changes nothing, but waits for its creator and locks it.
    pub(super) fn lock(&self, scope: &Scope, names: &[String]) -> String {
        let names = Vec::from_iter(names.iter().map(|name| self.text(name)));
        let consumer = self.text(scope.consumer.as_str());
        let source = self.text(&scope.source);
        let rows = names.iter().map(|name| format!("({consumer}, {source}, {name}, '', {})", self.now));
        let insert = insert(scope) + &Vec::from_iter(rows).join(", ");
        if !self.is_mysql {
            return format!("{insert}{ON_CONFLICT} name = excluded.name RETURNING name, value");
        }
        // For a list of names, MySQL may scan the index and lock other lanes' records.
        let within = self.within(scope);
        let reads =
            names.iter().map(|name| format!("; SELECT name, value {within} name = {name} FOR UPDATE"));
        format!("{insert} ON DUPLICATE KEY UPDATE name = name{}", String::from_iter(reads))
    }

    /// By name, to lock no range, and in the order in which the lanes lock them.
    pub(super) fn delete(&self, scope: &Scope, names: &[String], age: Option<Duration>) -> String {
        let within = self.within(scope);
        let is_old = age.map(|age| format!(" AND {}", self.is_older(age))).unwrap_or_default();
        let deletes = names.iter().map(|name| format!("DELETE {within} name = {}{is_old}", self.text(name)));
        deletes.collect::<Vec<_>>().join("; ")
    }

    fn replace(&self) -> String {
        if self.is_mysql {
            format!(" ON DUPLICATE KEY UPDATE value = VALUES(value), updated_at = {}", self.now)
        } else {
            format!("{ON_CONFLICT} value = excluded.value, updated_at = {}", self.now)
        }
    }
}

const ON_CONFLICT: &str = " ON CONFLICT (consumer_name, source, name) DO UPDATE SET";

fn insert(scope: &Scope) -> String {
    format!("INSERT INTO {} (consumer_name, source, name, value, updated_at) VALUES ", scope.table)
}

/// MySQL reports the columns as binary, so their types are not checked.
fn records<R: sqlx::Row>(rows: &[R]) -> Result<Vec<Record>, sqlx::Error>
where
    usize: sqlx::ColumnIndex<R>,
    for<'r> String: sqlx::Decode<'r, R::Database>,
{
    rows.iter().map(|row| Ok((row.try_get_unchecked(0_usize)?, row.try_get_unchecked(1_usize)?))).collect()
}

macro_rules! impl_records {
    ($store:ident, $driver:ident, $syntax:expr) => {
        #[async_trait]
        impl Records for aftercommit::sql::$store {
            const SQL: Syntax = $syntax;

            async fn records_table(&self) -> Result<String, StoreError> {
                self.mirror_table().await
            }

            async fn fetch_in(db: &mut Self::Connection, sql: String) -> Result<Vec<Record>, sqlx::Error> {
                records(&db.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?)
            }

            async fn fetch_records(&self, sql: String) -> Result<Vec<Record>, sqlx::Error> {
                records(&self.pool().fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?)
            }

            async fn save(
                db: &mut Self::Connection,
                scope: &Scope,
                records: &[Record],
            ) -> Result<(), sqlx::Error> {
                let largest = records.iter().map(|(_, value)| value.len()).fold(1, usize::max);
                for chunk in records.chunks((MAX_BYTES / largest).clamp(1, MAX_RECORDS)) {
                    let mut query = QueryBuilder::<sqlx::$driver>::new(insert(scope));
                    for (index, (name, value)) in chunk.iter().enumerate() {
                        query.push(if index == 0 { "(" } else { ", (" });
                        for text in [scope.consumer.as_str(), &scope.source, name, value] {
                            query.push_bind(text).push(", ");
                        }
                        query.push(Self::SQL.now).push(")");
                    }
                    query.push(Self::SQL.replace()).build().execute(&mut *db).await?;
                }
                Ok(())
            }
        }
    };
}

#[cfg(feature = "postgres")]
impl_records!(
    PgInbox,
    Postgres,
    Syntax {
        from_hex: |hex| format!("convert_from(decode('{hex}', 'hex'), 'UTF8')"),
        now: "statement_timestamp()",
        seconds_ago: |seconds| format!("statement_timestamp() - make_interval(secs => {seconds:.3})"),
        is_mysql: false,
    }
);

#[cfg(feature = "mysql")]
impl_records!(
    MySqlInbox,
    MySql,
    Syntax {
        from_hex: |hex| format!("x'{hex}'"),
        now: "utc_timestamp(6)",
        seconds_ago: |seconds| format!("utc_timestamp(6) - INTERVAL {seconds:.3} SECOND"),
        is_mysql: true,
    }
);

#[cfg(feature = "sqlite")]
impl_records!(
    SqliteInbox,
    Sqlite,
    Syntax {
        from_hex: |hex| format!("CAST(x'{hex}' AS TEXT)"),
        now: "strftime('%Y-%m-%dT%H:%M:%fZ', 'now')",
        seconds_ago: |seconds| format!("strftime('%Y-%m-%dT%H:%M:%fZ', 'now', '-{seconds:.3} seconds')"),
        is_mysql: false,
    }
);
