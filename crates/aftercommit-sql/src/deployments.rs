//! The record of each subscription in `inbox_deployments`, and the ids to rebuild in `inbox_rebuilds`.

pub(crate) mod triggers;

use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::deployment::Deployment;

use crate::executor::{Database, Durability, Executor, Row, list};
use crate::names::{is_own_table, quoted};

const KEY: &str = "consumer_name, broker, source";

pub(crate) const SELECT: &str =
    "SELECT consumer_name, broker, source, settings FROM {deployments} ORDER BY 1, 2, 3";

/// A deduplicator has no broker, and so no source that another consumer could share.
const SELECT_REPORTED: &str = "SELECT consumer_name, broker, source FROM {sources} WHERE broker <> 'none' GROUP BY 1, 2, 3 ORDER BY 1, 2, 3";

/// How many ids one statement moves or deletes, which bounds its length and duration.
const BATCH: usize = 1000;

const REBUILD: &str = "beginning a rebuild";

pub(crate) fn decode(row: &Row) -> Deployment {
    Deployment::stored(row.string(0), row.string(1), row.string(2), row.text(3).unwrap_or_default())
}

fn key(deployment: &Deployment) -> [&str; 3] {
    [&deployment.consumer, &deployment.broker, &deployment.source]
}

/// `settings` is the value that an existing row gets.
async fn insert(database: &dyn Database, deployment: &Deployment, settings: &str) -> Result<(), StoreError> {
    let dialect = database.dialect();
    let sql = format!(
        "INSERT INTO {{deployments}} ({KEY}, settings) VALUES ({}, {}) {} settings = {settings}",
        list(key(deployment).map(dialect.text)),
        (dialect.text)(&deployment.settings()),
        dialect.on_duplicate(KEY),
    );
    database.change("recording a deployment", &sql, Durability::Full).await.map(drop)
}

/// Moves a batch of inbox records after the id `after` to the ids to rebuild, and returns them.
async fn move_records(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    after: &str,
) -> Result<Vec<String>, StoreError> {
    let dialect = db.dialect();
    let name = (dialect.text)(consumer.as_str());
    let select = format!(
        "SELECT message_id FROM {{messages}} WHERE consumer_name = {name} AND message_id > {} ORDER BY 1 LIMIT {BATCH}",
        (dialect.text)(after)
    );
    let ids = Vec::from_iter(db.write(REBUILD, &select, &[]).await?.iter().map(|row| row.string(0)));
    if ids.is_empty() {
        return Ok(ids);
    }
    let delete = |table| dialect.delete_messages(table, consumer, ids.iter().map(String::as_str));
    let rows = list(ids.iter().map(|id| format!("({name}, {})", (dialect.text)(id))));
    // An unfinished rebuild may still list some of them.
    let sql = format!(
        "{}; INSERT INTO {{rebuilds}} (consumer_name, message_id) VALUES {rows}; {}",
        delete("{rebuilds}"),
        delete("{messages}")
    );
    db.write(REBUILD, &sql, &[]).await?;
    Ok(ids)
}

pub(crate) async fn all(database: &dyn Database) -> Result<Vec<Deployment>, StoreError> {
    const CALL: &str = "reading the deployments";
    let sql = format!("{SELECT}; {SELECT_REPORTED}");
    let mut records: Vec<Deployment> = database.select(CALL, &sql).await?.iter().map(decode).collect();
    // The sort is stable, so a source that has both keeps its record.
    records.sort_by(|a, b| key(a).cmp(&key(b)));
    records.dedup_by(|a, b| key(a) == key(b));
    Ok(records)
}

pub(crate) async fn add(database: &dyn Database, deployment: &Deployment) -> Result<(), StoreError> {
    insert(database, deployment, "{deployments}.settings").await
}

pub(crate) async fn replace(database: &dyn Database, deployment: &Deployment) -> Result<(), StoreError> {
    insert(database, deployment, &database.dialect().inserted("settings")).await
}

pub(crate) async fn forget(database: &dyn Database, deployment: &Deployment) -> Result<(), StoreError> {
    let [consumer, broker, source] = key(deployment).map(database.dialect().text);
    let of_source = format!("consumer_name = {consumer} AND source = {source}");
    // A route that stayed marked as missing would make the relays republish for a later consumer of this name.
    let sql = format!(
        "DELETE FROM {{deployments}} WHERE {of_source} AND broker = {broker}; \
         DELETE FROM {{routes}} WHERE {of_source} AND NOT EXISTS (SELECT 1 FROM {{deployments}} WHERE {of_source})"
    );
    database.change("forgetting a deployment", &sql, Durability::Full).await.map(drop)
}

pub(crate) async fn begin_rebuild(
    database: &dyn Database,
    consumer: &ConsumerName,
    tables: &[String],
    max_records: u64,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<u64, StoreError> {
    if let Some(table) = tables.iter().find(|table| is_own_table(table)) {
        let what = format!(
            "{table} is a table of the inbox or outbox, so emptying it would lose or repeat messages; name only the \
             application's tables"
        );
        return Err(StoreError::new(Fault::Refused, what));
    }
    let name = (database.dialect().text)(consumer.as_str());
    let mut db = database.writer().await?;
    // Not TRUNCATE, which MySQL would commit at once.
    for table in tables {
        let table = Vec::from_iter(table.split('.').map(quoted)).join(".");
        db.write("emptying a table", &format!("DELETE FROM {table}"), &[]).await?;
    }
    for table in ["{failures}", "{failure_keys}", "{attempts}", "{sequences}", "{aggregates}"] {
        db.write(REBUILD, &format!("DELETE FROM {table} WHERE consumer_name = {name}"), &[]).await?;
    }
    let mut moved = 0;
    let mut after = String::new();
    loop {
        let mut ids = move_records(&mut *db, consumer, &after).await?;
        moved += ids.len() as u64;
        if moved > max_records {
            let what = format!(
                "{consumer} has handled more messages than the {max_records} that its sources keep, so they lack some of its history"
            );
            return Err(StoreError::new(Fault::Refused, what));
        }
        let Some(last) = ids.pop() else { break };
        after = last;
        progress(moved);
    }
    db.commit(REBUILD, Durability::Full).await?;
    Ok(moved)
}

pub(crate) async fn is_rebuilding(
    database: &dyn Database,
    consumer: &ConsumerName,
) -> Result<bool, StoreError> {
    let name = (database.dialect().text)(consumer.as_str());
    let sql = format!("SELECT 1 FROM {{rebuilds}} WHERE consumer_name = {name} LIMIT 1");
    Ok(!database.select("looking for a rebuild", &sql).await?.is_empty())
}

pub(crate) async fn ids_to_rebuild(
    database: &dyn Database,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<String>, StoreError> {
    let sql = format!(
        "SELECT message_id FROM {{rebuilds}} WHERE {}",
        database.dialect().of_messages(consumer, ids)
    );
    let rows = database.select("reading the ids to rebuild", &sql).await?;
    Ok(rows.iter().map(|row| row.string(0)).collect())
}

pub(crate) async fn delete_rebuilt_ids(
    database: &dyn Database,
    consumer: &ConsumerName,
) -> Result<usize, StoreError> {
    const CALL: &str = "deleting rebuilt ids";
    let dialect = database.dialect();
    let name = (dialect.text)(consumer.as_str());
    // Only the first ids are inspected, so that the cost does not grow with those that remain.
    let sql = format!(
        "SELECT r.message_id FROM (SELECT message_id FROM {{rebuilds}} WHERE consumer_name = {name} ORDER BY 1 LIMIT {BATCH}) AS r \
         WHERE (SELECT 1 FROM {{messages}} AS m WHERE m.consumer_name = {name} AND m.message_id = r.message_id) = 1"
    );
    let rows = database.select(CALL, &sql).await?;
    if !rows.is_empty() {
        let delete =
            dialect.delete_messages("{rebuilds}", consumer, rows.iter().filter_map(|row| row.text(0)));
        database.change(CALL, &delete, Durability::Unsynced).await?;
    }
    Ok(rows.len())
}
