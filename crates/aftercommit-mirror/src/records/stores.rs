//! [`Records`] on each database.
//!
//! Names are literals, so that a read takes one round trip and needs no transaction behind a pooler. Values hold the users' data, and
//! are bound.

use std::time::Duration;

use aftercommit::core::StoreError;
use aftercommit::sql::sqlx::{self, AssertSqlSafe, Executor as _, QueryBuilder, Row as _};
use async_trait::async_trait;

use super::{MAX_RECORDS, Record, Records, Scope};

/// The size of the values in one statement, unless a single one is larger. MySQL limits a packet's size.
const MAX_BYTES: usize = 1 << 20;

struct Syntax {
    /// A text literal, from the hexadecimal digits of its UTF-8.
    from_hex: fn(&str) -> String,
    now: &'static str,
    seconds_ago: fn(f64) -> String,
    is_mysql: bool,
}

impl Syntax {
    fn text(&self, text: &str) -> String {
        (self.from_hex)(&hex::encode(text))
    }

    /// A FROM clause for the mirror's records, which a further condition must follow.
    fn within(&self, Scope { table, consumer, source }: &Scope) -> String {
        format!(
            "FROM {table} WHERE consumer_name = {} AND source = {} AND",
            self.text(consumer.as_str()),
            self.text(source)
        )
    }

    fn has_prefix(&self, prefix: &str) -> String {
        let mut start = prefix.chars();
        let next = start.next_back().and_then(|last| (last..=char::MAX).nth(1));
        let end = next.map(|next| format!(" AND name < {}", self.text(&format!("{}{next}", start.as_str()))));
        format!("name >= {}{}", self.text(prefix), end.unwrap_or_default())
    }

    fn is_older(&self, age: Duration) -> String {
        format!("updated_at < {}", (self.seconds_ago)(age.as_secs_f64()))
    }

    fn select(&self, scope: &Scope, value: &str, condition: &str, limit: Option<usize>) -> String {
        let limit = limit.map(|limit| format!(" LIMIT {limit}")).unwrap_or_default();
        // Without autocommit, the connection would keep its snapshot.
        let commit = if self.is_mysql { "; COMMIT" } else { "" };
        format!("SELECT name, {value} {} {condition} ORDER BY name{limit}{commit}", self.within(scope))
    }

    /// The update of an existing record changes nothing, but waits for its creator and locks it.
    fn lock(&self, scope: &Scope, names: &[String]) -> String {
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

/// Runs SQL whose rows are records. MySQL reports their columns as binary, so the types are not checked.
macro_rules! fetch {
    ($db:expr, $sql:expr) => {{
        let rows = $db.fetch_all(sqlx::raw_sql(AssertSqlSafe($sql))).await?;
        let records = rows.iter().map(|row| Ok((row.try_get_unchecked(0)?, row.try_get_unchecked(1)?)));
        records.collect::<Result<Vec<Record>, sqlx::Error>>()
    }};
}

macro_rules! impl_records {
    ($store:ident, $driver:ident, $syntax:expr) => {
        const _: () = {
            const SQL: Syntax = $syntax;

            #[async_trait]
            impl Records for aftercommit::sql::$store {
                async fn records_table(&self) -> Result<String, StoreError> {
                    self.mirror_table().await
                }

                async fn lock(
                    db: &mut Self::Connection,
                    scope: &Scope,
                    names: &[String],
                ) -> Result<Vec<Record>, sqlx::Error> {
                    if names.is_empty() {
                        return Ok(Vec::new());
                    }
                    let mut records = fetch!(db, SQL.lock(scope, names))?;
                    records.sort_unstable();
                    Ok(records)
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
                            query.push(SQL.now).push(")");
                        }
                        query.push(SQL.replace()).build().execute(&mut *db).await?;
                    }
                    Ok(())
                }

                async fn list(&self, scope: &Scope, prefix: &str) -> Result<Vec<Record>, sqlx::Error> {
                    fetch!(self.pool(), SQL.select(scope, "value", &SQL.has_prefix(prefix), None))
                }

                async fn page(
                    &self,
                    scope: &Scope,
                    prefix: &str,
                    after: &str,
                    limit: usize,
                ) -> Result<Vec<Record>, sqlx::Error> {
                    let condition = format!("{} AND name > {}", SQL.has_prefix(prefix), SQL.text(after));
                    fetch!(self.pool(), SQL.select(scope, "value", &condition, Some(limit)))
                }

                async fn expired(
                    &self,
                    scope: &Scope,
                    prefix: &str,
                    age: Duration,
                ) -> Result<Vec<String>, sqlx::Error> {
                    let condition = format!("{} AND {}", SQL.has_prefix(prefix), SQL.is_older(age));
                    let records = fetch!(self.pool(), SQL.select(scope, "''", &condition, None))?;
                    Ok(records.into_iter().map(|(name, _)| name).collect())
                }

                async fn remove(
                    db: &mut Self::Connection,
                    scope: &Scope,
                    names: &[String],
                    age: Option<Duration>,
                ) -> Result<(), sqlx::Error> {
                    let within = SQL.within(scope);
                    let is_old = age.map(|age| format!(" AND {}", SQL.is_older(age))).unwrap_or_default();
                    // By name, to lock no range, and in the order in which the lanes lock them.
                    let deletes =
                        names.iter().map(|name| format!("DELETE {within} name = {}{is_old}", SQL.text(name)));
                    db.execute(sqlx::raw_sql(AssertSqlSafe(Vec::from_iter(deletes).join("; "))))
                        .await
                        .map(drop)
                }

                async fn remove_all(
                    db: &mut Self::Connection,
                    scope: &Scope,
                    prefix: &str,
                ) -> Result<(), sqlx::Error> {
                    let sql = format!("DELETE {} {}", SQL.within(scope), SQL.has_prefix(prefix));
                    db.execute(sqlx::raw_sql(AssertSqlSafe(sql))).await.map(drop)
                }
            }
        };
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
