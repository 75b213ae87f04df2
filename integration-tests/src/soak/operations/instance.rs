//! The consumer process, with default settings.

use std::process::ExitCode;
use std::time::Duration;

use aftercommit_core::{Message, Subscription};
use aftercommit_inbox::{Consumer, ConsumerError, Handled, Health, typed};
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;

use crate::database::Database;
use crate::products::connect_with_defaults;
use crate::soak::{CONSUMER, process};

/// The first argument of the soak binary that selects this process.
pub const MODE: &str = "operations-instance";

/// Starts each log line that reports a change of health. The reasons for not being ready follow as a list.
pub(super) const HEALTH: &str = "health: ";
pub(super) const READY: &str = "[]";

/// `delays` has the handler's duration in seconds. It makes the backlog last, and leaves CPU time for the servers.
pub(super) const TABLES: &str = "ALTER TABLE effects ADD COLUMN number bigserial; \
    CREATE TABLE delays (slow_key float8, other_keys float8); INSERT INTO delays VALUES (0.25, 0.25)";

const EFFECT: &str = "INSERT INTO effects (message_id, note) SELECT $1, $2 \
    FROM delays, pg_sleep(CASE WHEN $3 THEN slow_key ELSE other_keys END)";

pub(super) const SLOW_KEY: &str = "key-0";

pub(super) async fn set_slow_key(db: &Database, is_slow: bool) {
    db.run(&format!("UPDATE delays SET slow_key = {}", if is_slow { "2" } else { "other_keys" })).await;
}

pub(super) async fn remove_delays(db: &Database) {
    db.run("UPDATE delays SET slow_key = 0, other_keys = 0").await;
}

/// Consumes until SIGTERM. The arguments are `DATABASE-URL SCHEMA BROKER-URL SOURCE NAME`.
pub async fn main(args: &[String]) -> ExitCode {
    let [database, schema, url, source, name] = args else { panic!("expected 5 arguments: {args:?}") };
    let start = || async {
        let name = name.clone();
        let handler = typed(move |db: &mut PgConnection, _: &String, message: &Message| {
            let name = name.clone();
            Box::pin(async move {
                let id = std::str::from_utf8(message.id.as_deref().unwrap_or_default())?;
                let is_slow = message.key.as_deref() == Some(SLOW_KEY.as_bytes());
                sqlx::query(EFFECT).bind(id).bind(name).bind(is_slow).execute(db).await?;
                Ok(Handled::Applied)
            })
        });
        let store = PgInbox::new(Database::existing(database, schema).pool(10));
        let (broker, subscription) =
            (connect_with_defaults(url).await?, Subscription::new(CONSUMER, source)?);
        let running = Consumer::new(store, handler).start(broker, subscription).await?;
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
