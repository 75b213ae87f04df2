//! The consumer process, with default settings apart from a circuit breaker, short retry delays and a short retention.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Failure, Message, RetryPolicy, Subscription};
use aftercommit_inbox::{Consumer, ConsumerError, Handled, Health, InboxStore, typed};
use aftercommit_sql::{MySqlInbox, PgInbox};
use sqlx::mysql::MySqlPool;

use super::database::PrivateDatabase;
use super::statements::Statements;
use crate::database::Database;
use crate::driver::process;
use crate::products::connect_with_defaults;
use crate::{CONSUMER, load};

/// The first argument of the soak binary that selects this process.
pub(crate) const MODE: &str = "operations-instance";

/// Starts each log line that reports a change of health. The reasons for not being ready follow as a list.
pub(super) const HEALTH: &str = "health: ";
pub(super) const READY: &str = "[]";

/// Less than a duplicate waits in the backlog.
pub(super) const RETENTION: Duration = Duration::from_secs(30);

pub(super) async fn set_outage(db: &PrivateDatabase, is_down: bool) {
    db.run(&format!("UPDATE delays SET is_up = NOT {is_down}")).await;
}

pub(super) const SLOW_KEY: &str = "key-0";

pub(super) async fn set_slow_key(db: &PrivateDatabase, is_slow: bool) {
    db.run(&format!("UPDATE delays SET slow_key = {}", if is_slow { "2" } else { "other_keys" })).await;
}

pub(super) async fn remove_delays(db: &PrivateDatabase) {
    db.run("UPDATE delays SET slow_key = 0, other_keys = 0").await;
}

/// The storage argument for failures in the database.
pub(super) const IN_DATABASE: &str = "database";

/// With that storage, one message of this many fails until it has spent an attempt. It is prime, so that every key has failures.
const FAILING_EVERY: usize = 101;
pub(super) const PLANNED: &str = "planned failure";

/// Deletes the attempts that the failing messages and the outage spent, and returns the number of their messages.
pub(super) async fn take_planned_failures(db: &PrivateDatabase) -> u64 {
    db.run(&format!("DELETE FROM inbox_attempts WHERE last_error = '{PLANNED}'")).await
}

/// The circuit breaker spends an attempt on a second failure, but only if another message has succeeded. The last key has no other.
fn may_fail_again(id: &str) -> bool {
    static FAILURES: Mutex<BTreeMap<String, u32>> = Mutex::new(BTreeMap::new());
    let mut failures = FAILURES.lock().expect("no thread has panicked");
    *failures.entry(id.to_owned()).and_modify(|count| *count += 1).or_insert(1) <= 2
}

/// Consumes until SIGTERM. The arguments are `STORAGE DATABASE-URL SCHEMA BROKER-URL SOURCE NAME`.
pub(crate) async fn main(args: &[String]) -> ExitCode {
    let [storage, database, schema, url, source, name] = args else {
        panic!("expected 6 arguments: {args:?}")
    };
    let stores_failures = storage == IN_DATABASE;
    if database.starts_with("mysql:") {
        let store = || MySqlInbox::new(MySqlPool::connect_lazy(database).expect("a MySQL URL"));
        consume(store, stores_failures, url, source, name).await
    } else {
        let store = || PgInbox::new(Database::existing(database, schema).pool(10));
        consume(store, stores_failures, url, source, name).await
    }
}

async fn consume<S: InboxStore<Connection: Statements>>(
    store: impl Fn() -> S,
    stores_failures: bool,
    url: &str,
    source: &str,
    name: &str,
) -> ExitCode {
    let start = || async {
        let name = name.to_owned();
        let handler = typed(move |db: &mut S::Connection, _: &String, message: &Message| {
            let name = name.clone();
            Box::pin(async move {
                let id = std::str::from_utf8(message.id.as_deref().unwrap_or_default())?;
                let is_slow = message.key.as_deref() == Some(SLOW_KEY.as_bytes());
                if !db.write_effect(id, &name, is_slow).await? {
                    // Unless keys block, only an infrastructure failure keeps their order.
                    return Err(if stores_failures {
                        Failure::transient(PLANNED)
                    } else {
                        Failure::infrastructure(PLANNED)
                    });
                }
                if stores_failures
                    && load::number(id).is_some_and(|number| number.is_multiple_of(FAILING_EVERY))
                    && !db.has_failed(id).await?
                    && may_fail_again(id)
                {
                    return Err(Failure::transient(PLANNED));
                }
                Ok(Handled::Applied)
            })
        });
        let broker = connect_with_defaults(url).await?;
        let mut subscription = Subscription::new(CONSUMER, source)?.unordered().failures_at_broker();
        let retry = RetryPolicy::new([Duration::from_secs(1); 25])?;
        subscription = if stores_failures {
            subscription.failures_in_database().with_retry(retry.blocking_keys())
        } else {
            subscription.with_retry(retry)
        };
        // The other brokers have their ordered mode from the URL or the queue.
        subscription.requires_order = broker.product() == "pgqueue";
        let running = bare(Consumer::new(store(), handler))
            .accept_mixed_types()
            .circuit_breaker()
            .retention(RETENTION)
            .start(broker, subscription)
            .await?;
        tokio::spawn(log_health(running.health()));
        Ok(running)
    };
    process::run(start, ConsumerError::is_retryable, |running, end| running.until(end)).await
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
