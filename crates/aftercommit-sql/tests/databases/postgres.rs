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

use aftercommit_core::MessageId;
use aftercommit_inbox::InboxStore;
use aftercommit_inbox::driver::Session;
use aftercommit_sql::driver::PgSession;
use aftercommit_sql::{PgInbox, PgInboxOptions};
use sqlx::postgres::PgConnectOptions;

use crate::database::billing;
use crate::sandbox::postgres::{Sandbox, claimed};

async fn shared_sandbox() -> Sandbox {
    Sandbox::new(&test_servers::services::postgres::url().unwrap()).await.unwrap()
}

/// A store over migrated tables.
async fn store(sandbox: &Sandbox, options: PgInboxOptions) -> PgInbox {
    store_at(sandbox, sandbox.server(), options).await
}

async fn store_at(sandbox: &Sandbox, server: PgConnectOptions, options: PgInboxOptions) -> PgInbox {
    let store = sandbox.store_at(server, 4, options).await.unwrap();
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
