//! The consumer process, with default settings apart from a circuit breaker, short retry delays and a short retention.

use std::process::ExitCode;
use std::time::Duration;

use aftercommit_core::{Failure, Message, RetryPolicy, Subscription};
use aftercommit_inbox::{Consumer, ConsumerError, Handled, Health, typed};
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;

use crate::database::Database;
use crate::products::connect_with_defaults;
use crate::soak::{CONSUMER, load, process};

/// The first argument of the soak binary that selects this process.
pub const MODE: &str = "operations-instance";

/// Starts each log line that reports a change of health. The reasons for not being ready follow as a list.
pub(super) const HEALTH: &str = "health: ";
pub(super) const READY: &str = "[]";

/// `delays` has the handler's duration in seconds. It makes the backlog last, and leaves CPU time for the servers.
pub(super) const TABLES: &str = "ALTER TABLE effects ADD COLUMN number bigserial; \
    CREATE TABLE delays (slow_key float8, other_keys float8, is_up bool); INSERT INTO delays VALUES (0.25, 0.25, true)";

const EFFECT: &str = "INSERT INTO effects (message_id, note) SELECT $1, $2 \
    FROM delays, pg_sleep(CASE WHEN $3 THEN slow_key ELSE other_keys END) WHERE is_up";

/// Less than a duplicate waits in the backlog.
pub(super) const RETENTION: Duration = Duration::from_secs(30);

pub(super) async fn set_outage(db: &Database, is_down: bool) {
    db.run(&format!("UPDATE delays SET is_up = NOT {is_down}")).await;
}

pub(super) const SLOW_KEY: &str = "key-0";

pub(super) async fn set_slow_key(db: &Database, is_slow: bool) {
    db.run(&format!("UPDATE delays SET slow_key = {}", if is_slow { "2" } else { "other_keys" })).await;
}

pub(super) async fn remove_delays(db: &Database) {
    db.run("UPDATE delays SET slow_key = 0, other_keys = 0").await;
}

/// The storage argument for failures in the database.
pub(super) const IN_DATABASE: &str = "database";

/// With that storage, one message of this many fails. It is prime, so that every key has failures.
const FAILING_EVERY: usize = 101;
pub(super) const PLANNED: &str = "planned failure";

/// Fails until the inbox has recorded an attempt, whichever instance made it.
async fn fail_once(db: &mut PgConnection, id: &str) -> Result<(), Failure> {
    let sql = "SELECT EXISTS (SELECT FROM inbox_attempts WHERE message_id = $1 AND failures > 0)";
    let has_failed: bool = sqlx::query_scalar(sql).bind(id).fetch_one(db).await?;
    if has_failed { Ok(()) } else { Err(Failure::transient(PLANNED)) }
}

/// Deletes the attempts that [`fail_once`] and the outage spent, and returns the number of their messages.
pub(super) async fn take_planned_failures(db: &Database) -> i64 {
    let delete = format!("DELETE FROM inbox_attempts WHERE last_error = '{PLANNED}' RETURNING 1");
    db.number(&format!("WITH taken AS ({delete}) SELECT count(*) FROM taken")).await
}

/// Consumes until SIGTERM. The arguments are `STORAGE DATABASE-URL SCHEMA BROKER-URL SOURCE NAME`.
pub async fn main(args: &[String]) -> ExitCode {
    let [storage, database, schema, url, source, name] = args else {
        panic!("expected 6 arguments: {args:?}")
    };
    let stores_failures = storage == IN_DATABASE;
    let start = || async {
        let name = name.clone();
        let handler = typed(move |db: &mut PgConnection, _: &String, message: &Message| {
            let name = name.clone();
            Box::pin(async move {
                let id = std::str::from_utf8(message.id.as_deref().unwrap_or_default())?;
                let is_slow = message.key.as_deref() == Some(SLOW_KEY.as_bytes());
                let written = sqlx::query(EFFECT).bind(id).bind(name).bind(is_slow).execute(&mut *db).await?;
                if written.rows_affected() == 0 {
                    // Unless keys block, only an infrastructure failure keeps their order.
                    return Err(if stores_failures {
                        Failure::transient(PLANNED)
                    } else {
                        Failure::infrastructure(PLANNED)
                    });
                }
                if stores_failures
                    && load::number(id).is_some_and(|number| number.is_multiple_of(FAILING_EVERY))
                {
                    fail_once(db, id).await?;
                }
                Ok(Handled::Applied)
            })
        });
        let store = PgInbox::new(Database::existing(database, schema).pool(10));
        let (broker, mut subscription) =
            (connect_with_defaults(url).await?, Subscription::new(CONSUMER, source)?);
        let retry = RetryPolicy::new([Duration::from_secs(1); 25])?;
        subscription = if stores_failures {
            subscription.failures_in_database().with_retry(retry.blocking_keys())
        } else {
            subscription.with_retry(retry)
        };
        let running = Consumer::new(store, handler)
            .circuit_breaker()
            .retention(RETENTION)
            .start(broker, subscription)
            .await?;
        tokio::spawn(log_health(running.health()));
        Ok(running)
    };
    process::runs(start, ConsumerError::is_retryable, |running, end| running.until(end)).await
}

async fn log_health(health: Health) {
    let (mut logged, mut interval) = (None, tokio::time::interval(Duration::from_millis(100)));
    loop {
        interval.tick().await;
        let reasons = health.not_ready();
        if logged.as_ref() != Some(&reasons) {
            let line = format!("{HEALTH}{reasons:?}\n");
            // One write, so that no other log line splits it.
            eprint!("{line}");
            logged = Some(reasons);
        }
    }
}
