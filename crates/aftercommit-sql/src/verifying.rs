//! `VerifyingStore` for every database.

use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::lease::{LeaseKey, VerifyingStore};
use async_trait::async_trait;

use crate::durability::own_write;
use crate::executor::{Database as _, Durability, Executor, UPSERT};
use crate::lease::complete_all;

async fn sync(db: &mut dyn Executor, sql: &str) -> Result<(), StoreError> {
    const CALL: &str = "confirming that the application's inbox records are durable";
    db.write(CALL, sql, &[]).await?;
    db.commit(CALL, Durability::Full).await
}

async fn verify(db: &mut dyn Executor, keys: &[&LeaseKey]) -> Result<Vec<bool>, StoreError> {
    let Some(first) = keys.first() else { return Ok(Vec::new()) };
    let dialect = db.dialect();
    let sql = dialect.select_recorded(&first.consumer, &Vec::from_iter(keys.iter().map(|key| &key.id)));
    let rows = db.read("looking up the application's inbox records", &sql, &[]).await?;
    let found = HashSet::<&str>::from_iter(rows.iter().filter_map(|row| row.text(0)));
    let recorded = Vec::from_iter(keys.iter().copied().filter(|key| found.contains(key.id.as_str())));
    if !recorded.is_empty() {
        sync(db, &format!("{}; {}", own_write(), complete_all(dialect, &recorded))).await?;
    }
    Ok(keys.iter().map(|key| found.contains(key.id.as_str())).collect())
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

            async fn verify_records(
                &self,
                session: &mut Self::Session,
                keys: &[&LeaseKey],
            ) -> Result<Vec<bool>, StoreError> {
                verify(session, keys).await
            }

            async fn sync_records(&self, session: &mut Self::Session) -> Result<(), StoreError> {
                sync(session, &own_write()).await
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
