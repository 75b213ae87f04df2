//! `VerifyingStore` for every database.

use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::lease::{LeaseKey, VerifyingStore};
use async_trait::async_trait;

use crate::executor::{Database as _, Durability, Executor, UPSERT};
use crate::lease::complete_all;

async fn finish(db: &mut dyn Executor, keys: &[&LeaseKey]) -> Result<(), StoreError> {
    const CALL: &str = "confirming that the application's inbox records are durable";
    // A commit is synced only if it has written, and no token may hold its lease any more.
    let id = uuid::Uuid::new_v4();
    let mut sql = format!(
        "INSERT INTO {{attempts}} (consumer_name, message_id) VALUES ('aftercommit', '{id}'); \
         DELETE FROM {{attempts}} WHERE consumer_name = 'aftercommit' AND message_id = '{id}'"
    );
    if !keys.is_empty() {
        sql = format!("{sql}; {}", complete_all(db.dialect(), keys));
    }
    db.write(CALL, &sql, &[]).await?;
    db.commit(CALL, Durability::Full).await
}

async fn replace_token(
    db: &mut dyn Executor,
    key: &LeaseKey,
    token: &str,
    duration: Duration,
) -> Result<(), StoreError> {
    let dialect = db.dialect();
    let sql = format!(
        "UPDATE {{leases}} SET token = {}, expires_at = {} WHERE {} AND token = {}",
        (dialect.text)(token),
        dialect.clock.after(duration),
        dialect.of_messages(&key.consumer, &[&key.id]),
        (dialect.text)(&key.token),
    );
    db.autocommit("replacing a lease's token", &sql, Durability::Full).await.map(drop)
}

macro_rules! verifying_store {
    ($store:ty) => {
        #[async_trait]
        impl VerifyingStore for $store {
            async fn check_verifying(&self) -> Result<(), StoreError> {
                self.require("{pauses}", UPSERT).await
            }

            async fn finish_verified(
                &self,
                session: &mut Self::Session,
                keys: &[&LeaseKey],
            ) -> Result<(), StoreError> {
                finish(session, keys).await
            }

            async fn replace_token(
                &self,
                session: &mut Self::Session,
                key: &LeaseKey,
                token: &str,
                duration: Duration,
            ) -> Result<(), StoreError> {
                replace_token(session, key, token, duration).await
            }
        }
    };
}

#[cfg(feature = "sqlx-postgres")]
verifying_store!(crate::PgInbox);
#[cfg(feature = "sqlx-mysql")]
verifying_store!(crate::MySqlInbox);
#[cfg(feature = "sqlx-sqlite")]
verifying_store!(crate::SqliteInbox);
