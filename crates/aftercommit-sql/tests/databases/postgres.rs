//! PostgreSQL behaviour that the store suite does not cover.

mod application;
mod claim_ahead;
mod conflicts;
mod consumer;
mod failure_plans;
mod grants;
mod hosted;
mod idle;
mod imitated;
mod notifications;
mod outbox_backlog;
mod outbox_plans;
mod outbox_standby;
mod pgqueue;
mod search_path;
mod servers;
mod settings;
mod standby;
mod time_settings;

use std::time::Duration;

use aftercommit_conformance::driver::poll::Pacer;
use aftercommit_core::MessageId;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;
use aftercommit_sql::driver::PgSession;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use sqlx::postgres::PgConnectOptions;
use test_servers::services::postgres::{Node, NodeOptions, Shutdown};

use crate::database::billing;
use crate::sandbox::postgres::{Sandbox, claimed};

pub(crate) async fn shared_sandbox() -> Sandbox {
    Sandbox::new(&test_servers::services::postgres::url().unwrap()).await.unwrap()
}

/// A sandbox on a server of its own, with further lines of postgresql.conf.
async fn private_sandbox(extra_config: &str) -> (Node, Sandbox) {
    let node = Node::start(NodeOptions { extra_config }).unwrap();
    let sandbox = Sandbox::new(&node.url()).await.unwrap();
    (node, sandbox)
}

/// Makes commits wait for a synchronous standby that does not exist.
fn lose_standby(node: &Node) {
    node.sql("ALTER SYSTEM SET synchronous_standby_names = 'unavailable'").unwrap();
    node.restart(Shutdown::Fast).unwrap();
}

fn set_read_only(node: &Node, value: &str) {
    let alter = format!("ALTER DATABASE aftercommit SET default_transaction_read_only = {value}");
    node.sql(&format!("BEGIN READ WRITE; {alter}; COMMIT")).unwrap();
}

/// A store over migrated tables.
async fn store(sandbox: &Sandbox, options: PgInboxOptions) -> PgInbox {
    store_at(sandbox, sandbox.server(), options).await
}

async fn store_at(sandbox: &Sandbox, server: PgConnectOptions, options: PgInboxOptions) -> PgInbox {
    let store = sandbox.store_at(server, 4, options);
    store.migrate().await.unwrap();
    store
}

fn id(text: &str) -> MessageId {
    MessageId::new(text).unwrap()
}

/// Handles one id as a consumer does.
async fn handle(session: &mut PgSession, text: &str) -> bool {
    session.begin().await.unwrap();
    let is_new = session.claim(&billing(), &[&id(text)]).await.unwrap()[0];
    if is_new {
        session.prove(&billing(), &[&id(text)]).await.unwrap();
        session.commit().await.unwrap();
    } else {
        session.rollback().await.unwrap();
    }
    is_new
}

/// Panics if the future does not finish within `limit`.
async fn within<T>(limit: Duration, what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(limit, future)
        .await
        .unwrap_or_else(|_| panic!("timed out after {limit:?} waiting for: {what}"))
}

/// Handles an id on a new session, and asserts that it is not a duplicate.
async fn expect_new(store: &PgInbox, text: &str) {
    let mut session = store.open().await.unwrap();
    assert!(handle(&mut session, text).await, "{text} is a duplicate");
}

/// Repeats a query of the schema's statistics until its first column shows that they are complete. Returns the second column.
async fn settled_statistic(sandbox: &Sandbox, sql: &'static str, is_complete: impl Fn(i64) -> bool) -> i64 {
    let mut observer = sandbox.observe().await.unwrap();
    let counted = async {
        let mut pacer = Pacer::start();
        loop {
            let query = sqlx::query_as::<_, (i64, i64)>(sql).bind(sandbox.schema());
            match query.fetch_one(&mut observer).await.unwrap() {
                (progress, value) if is_complete(progress) => return value,
                _ => pacer.pause().await,
            }
        }
    };
    within(Duration::from_secs(60), "the statistics", counted).await
}
