//! The consumer process.

use std::process::ExitCode;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{ConfigError, Failure, Message, RetryPolicy, Subscription};
use aftercommit_inbox::{Consumer, ConsumerError, Handled, Handler, Running, typed};
use aftercommit_sql::PgInbox;
use sqlx::postgres::PgConnection;

use crate::database::{Database, effect};
use crate::driver::process;
use crate::driver::servers::PUBLISH_WITHIN;
use crate::load::{Body, Kind};
use crate::products::connect_with;

pub(crate) const MODE: &str = "consumer";

/// Consumes until SIGTERM. The arguments are `DATABASE-URL SCHEMA BROKER-URL CONSUMER SOURCE`.
pub(crate) async fn main(args: &[String]) -> ExitCode {
    let [database, schema, url, consumer, source] = args else { panic!("expected 5 arguments: {args:?}") };
    let db = Database::existing(database, schema);
    let subscription = Subscription::new(consumer, source).expect("valid names").failures_at_broker();
    let start = || start(&db, url, &subscription, handler());
    process::run(start, ConsumerError::is_retryable, |running, end| running.until(end)).await
}

/// Starts a consumer that is configured to survive the faults.
pub(crate) async fn start(
    db: &Database,
    url: &str,
    subscription: &Subscription,
    handler: impl Handler<PgInbox>,
) -> Result<Running, ConsumerError> {
    let broker = connect_with(url, PUBLISH_WITHIN).await?;
    let inbox = inbox(db)?;
    // Many retries, because being frozen in the handler spends an attempt.
    let retry = RetryPolicy::new(vec![Duration::from_millis(200); 50])?.blocking_keys();
    let consumer = bare(Consumer::new(inbox, handler)).accept_mixed_types().lanes(3).max_batch(20);
    consumer.start(broker, subscription.clone().with_retry(retry)).await
}

/// An inbox with a short idle timeout, so that frozen processes soon lose their claims.
pub(crate) fn inbox(db: &Database) -> Result<PgInbox, ConfigError> {
    let options = db.options().idle_in_transaction_timeout(Duration::from_secs(2))?;
    Ok(PgInbox::with_options(db.short_wait_pool(5), options))
}

fn handler() -> impl Handler<PgInbox> {
    typed(|db: &mut PgConnection, body: &Body, message: &Message| {
        Box::pin(async move {
            let id = std::str::from_utf8(message.id.as_deref().unwrap_or_default())?;
            match body.kind {
                Kind::Invariant => return Err(Failure::invariant("invariant violated")),
                Kind::Flaky if failures(db, id).await? < 2 => {
                    return Err(Failure::transient("it fails twice"));
                }
                Kind::Flaky | Kind::Plain | Kind::Broken => {}
            }
            // The process and the position help to explain ordering violations.
            let position = message.origin.position.as_deref().unwrap_or_default();
            effect(db, id, &format!("{} {position}", std::process::id())).await?;
            // Widens the window for a kill or freeze inside the transaction.
            sqlx::query("SELECT pg_sleep(0.001)").execute(db).await?;
            Ok(Handled::Applied)
        })
    })
}

async fn failures(db: &mut PgConnection, id: &str) -> Result<i32, sqlx::Error> {
    let sql = "SELECT failures FROM inbox_attempts WHERE message_id = $1";
    Ok(sqlx::query_scalar(sql).bind(id).fetch_optional(db).await?.unwrap_or(0))
}
