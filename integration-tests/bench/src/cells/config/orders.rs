//! The table that a measured process writes. Its rows record when they were inserted.

use std::time::{Duration, Instant};

use sqlx::{Connection as _, MySqlConnection, PgConnection, query_as, query_scalar, raw_sql};

use crate::child::ChildConsumer;
use crate::error::{Error, Result};
use crate::fixture::Fixture;
use crate::rounds::STALLED;

/// A direct connection to the table's database.
pub(crate) enum Orders {
    Postgres(PgConnection),
    MySql(MySqlConnection),
}

impl Orders {
    pub(crate) async fn create(fixture: &Fixture) -> Result<Self> {
        if let Some(server) = &fixture.target.mysql {
            let mut database =
                MySqlConnection::connect_with(&server.direct.clone().database(&fixture.name)).await?;
            let sql = "CREATE TABLE orders (id varchar(32) COLLATE utf8mb4_bin PRIMARY KEY, sku text NOT NULL, qty bigint NOT NULL, \
                at datetime(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6))";
            raw_sql(sql).execute(&mut database).await?;
            return Ok(Self::MySql(database));
        }
        let mut database = PgConnection::connect_with(&fixture.postgres()).await?;
        let sql = "CREATE TABLE orders (id text NOT NULL, sku text NOT NULL, qty bigint NOT NULL, \
            at timestamptz NOT NULL DEFAULT clock_timestamp())";
        raw_sql(sql).execute(&mut database).await?;
        Ok(Self::Postgres(database))
    }

    /// Waits for this many messages, each of which adds 1 to the sum of the quantities.
    pub(crate) async fn until_written(&mut self, messages: u32, consumer: &mut ChildConsumer) -> Result<()> {
        let started = Instant::now();
        loop {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let sum: Option<i64> = match self {
                Self::Postgres(database) => {
                    query_scalar("SELECT sum(qty)::bigint FROM orders").fetch_one(database).await?
                }
                Self::MySql(database) => {
                    query_scalar("SELECT CAST(sum(qty) AS signed) FROM orders").fetch_one(database).await?
                }
            };
            if sum >= Some(messages.into()) {
                return Ok(());
            }
            consumer.check_running()?;
            if started.elapsed() > STALLED {
                return Err(Error::new(format!("stalled with {} messages applied", sum.unwrap_or(0))));
            }
        }
    }

    /// The ids in the order of their inserts, and the seconds from the first to the last. Fails unless `expected` ids have one row each.
    pub(crate) async fn finish(self, expected: u32) -> Result<(Vec<String>, f64)> {
        let rows: Vec<(String, f64)> = match self {
            Self::Postgres(mut database) => {
                query_as("SELECT id, extract(epoch FROM at)::float8 FROM orders ORDER BY at, ctid")
                    .fetch_all(&mut database)
                    .await?
            }
            Self::MySql(mut database) => {
                query_as("SELECT CAST(id AS char), unix_timestamp(at) + 0e0 FROM orders ORDER BY at")
                    .fetch_all(&mut database)
                    .await?
            }
        };
        let ids = rows.iter().map(|(id, _)| id).collect::<std::collections::HashSet<_>>().len();
        match rows[..] {
            [(_, first), .., (_, last)] if rows.len() == expected as usize && ids == rows.len() => {
                Ok((rows.into_iter().map(|(id, _)| id).collect(), last - first))
            }
            _ => Err(Error::new(format!(
                "expected {expected} orders, found {} rows with {ids} distinct ids",
                rows.len()
            ))),
        }
    }
}
