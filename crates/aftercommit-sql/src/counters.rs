//! The failure and start counters in `inbox_attempts`. Each update is [one transaction](Executor::autocommit), on an idle session.
//!
//! A start also sets `last_failed_at`, because a crash leaves no later chance to. A prune therefore keeps the count of a crash loop.

use aftercommit_core::driver::dead_letter::{MAX_ERROR, readable};
use aftercommit_core::{ConsumerName, Fault, MessageId, StoreError};
use aftercommit_inbox::driver::Failures;
use aftercommit_inbox::driver::store::Counters;

use crate::executor::{Dialect, Durability, Executor, list};
use crate::session::claim_results;

const KEY: &str = "consumer_name, message_id";
const CLEARING: &str = "clearing attempt counters";

fn key(dialect: &Dialect, consumer: &ConsumerName, id: &MessageId) -> String {
    list([consumer.as_str(), id.as_str()].map(dialect.text))
}

/// Saturates at the maximum of the column.
fn increment(dialect: &Dialect, column: &str) -> String {
    format!("{column} = {}({{attempts}}.{column}, 2147483646) + 1", dialect.least)
}

pub(crate) async fn read(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<Counters, StoreError> {
    let row = db.dialect().of_messages(consumer, &[id]);
    let sql = format!("SELECT failures, starts, last_error FROM {{attempts}} WHERE {row}");
    let mut counters = Counters::default();
    if let Some(row) = db.read_and_recover("reading attempt counters", &sql).await?.first() {
        counters.failures = row.small_count(0);
        counters.starts = row.small_count(1);
        counters.last_error = row.text(2).map(str::to_owned);
    }
    Ok(counters)
}

/// `values` are the consumer, the message id and the error. The statement uses every column.
pub(crate) fn count_failure(dialect: &Dialect, values: &str) -> String {
    let now = dialect.clock.now;
    format!(
        "INSERT INTO {{attempts}} ({KEY}, last_error, failures, starts, first_failed_at, last_failed_at) \
         VALUES ({values}, 1, 0, {now}, {now}) {} \
         first_failed_at = coalesce(CASE WHEN {{attempts}}.failures > 0 THEN {{attempts}}.first_failed_at END, {now}), \
         {}, last_failed_at = {now}, last_error = {}",
        dialect.on_duplicate(KEY),
        increment(dialect, "failures"),
        dialect.inserted("last_error"),
    )
}

pub(crate) async fn record_failure(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    id: &MessageId,
    error: &str,
) -> Result<Failures, StoreError> {
    const CALL: &str = "counting a failure";
    let dialect = db.dialect();
    // PostgreSQL rejects text that contains NUL.
    let values = list([consumer.as_str(), id.as_str(), &readable(error, MAX_ERROR)].map(dialect.text));
    let sql = format!(
        "{}; SELECT failures, {} FROM {{attempts}} WHERE {}",
        count_failure(dialect, &values),
        list(["first_failed_at", "last_failed_at"].map(dialect.clock.micros_of)),
        dialect.of_messages(consumer, &[id]),
    );
    let row = db.autocommit(CALL, &sql, Durability::Full).await?.pop();
    row.and_then(|row| Some(Failures::new(row.small_count(0), row.time(1)?, row.time(2)?))).ok_or_else(|| {
        StoreError::new(Fault::Schema, format!("{CALL}: inbox_attempts does not have the new row"))
    })
}

/// Returns 0 for a handled message. The caller must then wait until its record is durable.
pub(crate) async fn record_start(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<u32, StoreError> {
    let dialect = db.dialect();
    let now = dialect.clock.now;
    let row = dialect.of_messages(consumer, &[id]);
    let is_new = format!("(SELECT {} FROM {{messages}} WHERE {row}) IS NULL", dialect.record());
    let sql = format!(
        "INSERT INTO {{attempts}} ({KEY}, starts, last_failed_at) SELECT {}, 1, {now} FROM (SELECT 1) AS one WHERE {is_new} \
         {} {}, last_failed_at = {now}; SELECT starts FROM {{attempts}} WHERE {row} AND {is_new}",
        key(dialect, consumer, id),
        dialect.on_duplicate(KEY),
        increment(dialect, "starts"),
    );
    let rows = db.autocommit("counting a start", &sql, Durability::Full).await?;
    Ok(rows.first().map_or(0, |row| row.small_count(0)))
}

/// Like [`forget_starts`], it must survive a crash of the consumer, but not of the server.
pub(crate) async fn record_first_starts(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<Vec<bool>, StoreError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let dialect = db.dialect();
    let now = dialect.clock.now;
    let insert = |starts: u8| {
        let rows = list(ids.iter().map(|id| format!("({}, {starts}, {now})", key(dialect, consumer, id))));
        format!(
            "INSERT INTO {{attempts}} ({KEY}, starts, last_failed_at) VALUES {rows} {}",
            dialect.on_duplicate(KEY)
        )
    };
    let start = format!("starts = 1, last_failed_at = {now} WHERE {{attempts}}.starts = 0");
    // MySQL has no RETURNING.
    let sql = if dialect.is_mysql {
        let rows = dialect.of_messages(consumer, ids);
        format!(
            "{} starts = starts; SELECT message_id FROM {{attempts}} WHERE {rows} AND starts = 0; \
             UPDATE {{attempts}} FORCE INDEX (PRIMARY) SET {start} AND {rows}",
            insert(0)
        )
    } else {
        format!("{} {start} RETURNING message_id", insert(1))
    };
    let first = db.autocommit("recording starts", &sql, Durability::Unsynced).await?;
    Ok(claim_results(ids, first.iter().map(|row| row.string(0)).collect()))
}

/// A row that records no failure is deleted instead of reset.
pub(crate) async fn forget_starts(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<(), StoreError> {
    let dialect = db.dialect();
    let sql = format!(
        "{} AND last_error IS NULL; UPDATE {{attempts}} {} SET starts = 0 WHERE {} AND last_error IS NOT NULL",
        dialect.delete_messages("{attempts}", consumer, ids.iter().map(|id| id.as_str())),
        dialect.using("PRIMARY"),
        dialect.of_messages(consumer, ids),
    );
    db.autocommit("clearing start counters", &sql, Durability::Unsynced).await.map(drop)
}

pub(crate) async fn record_dead_letter(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    id: &MessageId,
) -> Result<(), StoreError> {
    let row = db.dialect().of_messages(consumer, &[id]);
    let sql = format!("UPDATE {{attempts}} SET failures = 0, starts = 0 WHERE {row}");
    db.autocommit(CLEARING, &sql, Durability::Full).await.map(drop)
}

pub(crate) async fn forget(
    db: &mut dyn Executor,
    consumer: &ConsumerName,
    ids: &[&MessageId],
) -> Result<(), StoreError> {
    let sql = db.dialect().delete_messages("{attempts}", consumer, ids.iter().map(|id| id.as_str()));
    db.autocommit(CLEARING, &sql, Durability::Full).await.map(drop)
}
