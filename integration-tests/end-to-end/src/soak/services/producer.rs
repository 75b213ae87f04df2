//! The processes that create orders.
//!
//! Each producer's transactions update its counter row. If a commit's outcome is unknown, the next transaction waits
//! for that row and so sees whether it succeeded.

use std::process::ExitCode;
use std::time::Duration;

use aftercommit_core::BoxError;
use aftercommit_sql::PgOutbox;
use futures_util::future::BoxFuture;
use sqlx::postgres::{PgConnection, PgPool};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::events::{ORDER_EVENTS, Order};
use crate::consumers::consumer::inbox;
use crate::database::Database;
use crate::driver::process;

pub(super) const ROLE: &str = "producer";
pub(super) const PRODUCERS: i64 = 2;
pub(super) const CUSTOMERS: i64 = 200;

/// The first number of the orders that are rolled back.
pub(super) const ROLLED_BACK: i64 = 1_000_000_000;

/// The maximum of unanswered orders, so that draining takes no longer than the faults.
const MAX_OPEN: i64 = 600;
/// The minimum interval between orders.
const PAUSE: Duration = Duration::from_millis(4);
/// After an error, and while too many are open.
const LONG_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn main(db: &Database, number: i64) -> ExitCode {
    // A frozen producer would block others on its customer's row.
    let db = db.with(|server| server.options([("idle_in_transaction_session_timeout", "1s")]));
    let start = || async {
        let producer = Producer { number, outbox: inbox(&db)?.outbox(), pool: db.short_wait_pool(1) };
        Ok::<_, aftercommit_core::ConfigError>(producer)
    };
    process::run(start, |_| false, |producer, end| producer.run(end)).await
}

struct Producer {
    number: i64,
    outbox: PgOutbox,
    pool: PgPool,
}

impl Producer {
    async fn run<E>(self, end: BoxFuture<'static, ()>) -> Result<(), E> {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        tokio::spawn(async move {
            end.await;
            stop.cancel();
        });
        let mut round: u64 = 0;
        while !stopped.is_cancelled() {
            let pause = match self.round(round).await {
                Ok(true) => {
                    round += 1;
                    PAUSE
                }
                Ok(false) => LONG_PAUSE,
                Err(error) => {
                    eprintln!("no order: {error}");
                    LONG_PAUSE
                }
            };
            sleep(pause).await;
        }
        Ok(())
    }

    /// Creates an order, unless too many are unanswered.
    async fn round(&self, round: u64) -> Result<bool, BoxError> {
        if round.is_multiple_of(20) {
            let sql = "SELECT count(*) FROM orders WHERE is_reserved IS NULL";
            let open: i64 = sqlx::query_scalar(sql).fetch_one(&self.pool).await?;
            if open > MAX_OPEN {
                return Ok(false);
            }
        }
        let mut tx = self.pool.begin().await?;
        let rolls_back = round % 8 == 5;
        self.order(&mut tx, if rolls_back { ROLLED_BACK } else { 0 }).await?;
        if rolls_back {
            tx.rollback().await?
        } else {
            tx.commit().await?
        }
        Ok(true)
    }

    async fn order(&self, db: &mut PgConnection, beyond: i64) -> Result<(), BoxError> {
        let sql = "UPDATE producers SET made = made + 1 WHERE producer = $1 RETURNING made";
        let made: i64 = sqlx::query_scalar(sql).bind(self.number).fetch_one(&mut *db).await?;
        let number = (made - 1) * PRODUCERS + self.number;
        // All producers use the same customers, so they contend for those rows.
        let customer = number / PRODUCERS % CUSTOMERS;
        let sql = "UPDATE customers SET sequence = sequence + 1 WHERE customer = $1 RETURNING sequence";
        let sequence = sqlx::query_scalar(sql).bind(customer).fetch_one(&mut *db).await?;
        let order = Order { number: number + beyond, customer, sequence };
        sqlx::query("INSERT INTO orders (number, customer, sequence) VALUES ($1, $2, $3)")
            .bind(order.number)
            .bind(order.customer)
            .bind(order.sequence)
            .execute(&mut *db)
            .await?;
        if number % 5 == 0 {
            return insert_with_sql(db, &order).await;
        }
        Ok(self.outbox.append(db, &[order.created()?]).await?)
    }
}

/// Inserts the event with plain SQL, as a service in another language would.
async fn insert_with_sql(db: &mut PgConnection, order: &Order) -> Result<(), BoxError> {
    let sql = "INSERT INTO outbox_events (event_id, event_type, aggregate_id, sequence, destination, payload) \
        VALUES ($1, 'order.created', $2, $3, $4, $5)";
    sqlx::query(sql)
        .bind(order.id())
        .bind(order.aggregate())
        .bind(order.sequence)
        .bind(ORDER_EVENTS)
        .bind(serde_json::to_vec(order)?)
        .execute(db)
        .await?;
    Ok(())
}
