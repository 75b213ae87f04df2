//! The SQL of verified consumers, for every database.

use std::collections::HashSet;
use std::time::Duration;

use aftercommit_core::StoreError;
use aftercommit_inbox::driver::lease::LeaseKey;

use crate::durability::own_write;
use crate::executor::{Durability, Executor};
use crate::lease::complete_all;

async fn sync(db: &mut dyn Executor, sql: &str) -> Result<(), StoreError> {
    const CALL: &str = "confirming that the application's inbox records are durable";
    db.write(CALL, sql, &[]).await?;
    db.commit(CALL, Durability::Full).await
}

pub(crate) async fn sync_records(db: &mut dyn Executor) -> Result<(), StoreError> {
    sync(db, &own_write()).await
}

pub(crate) async fn verify(db: &mut dyn Executor, keys: &[&LeaseKey]) -> Result<Vec<bool>, StoreError> {
    let Some(first) = keys.first() else { return Ok(Vec::new()) };
    let dialect = db.dialect();
    let sql = dialect.select_recorded(&first.consumer, &Vec::from_iter(keys.iter().map(|key| &key.id)));
    let rows = db.read("looking up the application's inbox records", &sql).await?;
    let found = HashSet::<&str>::from_iter(rows.iter().filter_map(|row| row.text(0)));
    let recorded = Vec::from_iter(keys.iter().copied().filter(|key| found.contains(key.id.as_str())));
    if !recorded.is_empty() {
        sync(db, &format!("{}; {}", own_write(), complete_all(dialect, &recorded))).await?;
    }
    Ok(keys.iter().map(|key| found.contains(key.id.as_str())).collect())
}

pub(crate) async fn replace_token(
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
