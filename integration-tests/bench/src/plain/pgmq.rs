//! The baseline of the PostgreSQL broker: pgmq's functions, called with sqlx.
//!
//! A worker reads messages, then makes the business write and deletes them in one transaction. That applies each message once,
//! so it needs no inbox.

mod script;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use sqlx::postgres::{PgConnection, PgListener};
use sqlx::{Connection as _, query, query_as, query_scalar};
use tokio::task::JoinSet;

use super::sql::{EFFECT, EFFECTS};
use crate::database::Database;
use crate::error::{Error, Result};
use crate::payload;
use crate::starts::Starts;
use crate::target::Target;
pub(crate) use script::Script;

const CREATE: &str = "SELECT pgmq.create('bench')";
const TABLE: &str = "pgmq.q_bench";

/// By default, pgmq notifies at most once in 250 ms.
const NOTIFY: &str = "SELECT pgmq.enable_notify_insert('bench', 0)";
const CHANNEL: &str = "pgmq.q_bench.INSERT";

const SEND: &str = "SELECT pgmq.send('bench', jsonb_build_object('id', $1::text, 'body', $2::text))";
const SEND_ALL: &str = "SELECT count(*) FROM pgmq.send_batch('bench', \
    ARRAY(SELECT jsonb_build_object('id', id, 'body', $2::text) FROM unnest($1::text[]) AS id))";

/// The same with each message in a group, and the index that pgmq advises for that.
const SEND_GROUPED: &str = "SELECT count(*) FROM pgmq.send_batch('bench', \
    ARRAY(SELECT jsonb_build_object('id', id, 'body', $2::text) FROM unnest($1::text[]) AS id), \
    ARRAY(SELECT jsonb_build_object('x-pgmq-group', key) FROM unnest($3::text[]) AS key))";
const INDEX_GROUPS: &str = "SELECT pgmq.create_fifo_index('bench')";

/// The visibility timeout outlasts a run.
const READ: &str =
    "SELECT msg_id, message->>'id', message->>'body' FROM pgmq.read('bench', 300, $1::integer)";
/// Reads the first message of each of several groups.
const READ_GROUPED: &str =
    "SELECT msg_id, message->>'id', message->>'body' FROM pgmq.read_grouped_head('bench', 300, $1::integer)";
const DELETE: &str = "SELECT pgmq.delete('bench', $1::bigint)";
const DELETE_ALL: &str = "SELECT count(*) FROM pgmq.delete('bench', $1::bigint[])";

/// The most messages that a listener reads at once.
const LISTENER_READ: i32 = 10;

/// pgmq's id, the message's id and its body.
type Delivery = (i64, String, String);

/// How the workers drain a queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// Each has one worker.
    pub(crate) connections: usize,
    /// The most messages that a worker reads at once.
    pub(crate) read: i32,
    /// Whether the messages of a read share a transaction with set-based statements, instead of having one each.
    pub(crate) is_batched: bool,
    /// Whether each key keeps its order.
    pub(crate) is_grouped: bool,
}

/// A queue in a new database.
pub(crate) struct Pgmq {
    pub(crate) database: Database,
    body: String,
}

/// A worker that waits for notifications.
pub(crate) struct Listener {
    notifications: PgListener,
    connection: PgConnection,
}

impl Pgmq {
    pub(crate) async fn create(target: &Target, script: &Script) -> Result<Self> {
        let database = Database::create(target).await?;
        database.execute(&script.sql).await?;
        database.execute(CREATE).await?;
        Ok(Self { database, body: "x".repeat(payload::body().len()) })
    }

    pub(crate) async fn send(&self, connection: &mut PgConnection, number: u32) -> Result<()> {
        query(SEND).bind(payload::id(number)).bind(self.body.as_str()).execute(connection).await?;
        Ok(())
    }

    /// Sends messages `0..messages` with this many keys, and lets the database settle.
    pub(crate) async fn fill(&self, messages: u32, keys: u32) -> Result<()> {
        if keys > 0 {
            self.database.execute(INDEX_GROUPS).await?;
        }
        let numbers = Vec::from_iter(0..messages);
        let mut connection = self.database.target.connect().await?;
        for chunk in numbers.chunks(1_000) {
            let ids: Vec<String> = chunk.iter().copied().map(payload::id).collect();
            let groups: Vec<String> = chunk.iter().filter_map(|number| payload::key(*number, keys)).collect();
            let send = if keys == 0 {
                query(SEND_ALL).bind(ids).bind(self.body.as_str())
            } else {
                query(SEND_GROUPED).bind(ids).bind(self.body.as_str()).bind(groups)
            };
            send.execute(&mut connection).await?;
        }
        connection.close().await?;
        self.database.settle(TABLE).await
    }

    /// Empties the queue, and returns the time from the first read until every worker has found it empty.
    pub(crate) async fn drain(&self, setting: Setting) -> Result<Duration> {
        let connections =
            try_join_all((0..setting.connections).map(|_| self.database.target.connect())).await?;
        let began = Instant::now();
        let mut workers = JoinSet::new();
        for connection in connections {
            workers.spawn(work(connection, setting));
        }
        while let Some(ended) = workers.join_next().await {
            ended??;
        }
        Ok(began.elapsed())
    }

    /// Turns on a notification for every insert.
    pub(crate) async fn listen(&self) -> Result<Listener> {
        self.database.execute(NOTIFY).await?;
        let mut notifications = PgListener::connect(&self.database.target.url).await?;
        notifications.listen(CHANNEL).await?;
        Ok(Listener { notifications, connection: self.database.target.connect().await? })
    }
}

impl Listener {
    /// Handles this many messages, each in its own transaction.
    pub(crate) async fn handle(mut self, messages: u32, starts: Arc<Starts>) -> Result<()> {
        let mut handled = 0;
        while handled < messages {
            // Each message has its own notification, so one read for each misses none.
            self.notifications.recv().await?;
            let deliveries = read(&mut self.connection, READ, LISTENER_READ).await?;
            for delivery in &deliveries {
                apply(&mut self.connection, delivery, Some(&*starts)).await?;
                handled += 1;
            }
        }
        Ok(())
    }
}

async fn work(mut connection: PgConnection, setting: Setting) -> Result<()> {
    let sql = if setting.is_grouped { READ_GROUPED } else { READ };
    loop {
        let deliveries = read(&mut connection, sql, setting.read).await?;
        if deliveries.is_empty() {
            return Ok(connection.close().await?);
        }
        if setting.is_batched {
            apply_all(&mut connection, &deliveries).await?;
        } else {
            for delivery in &deliveries {
                apply(&mut connection, delivery, None).await?;
            }
        }
    }
}

async fn read(connection: &mut PgConnection, sql: &'static str, max: i32) -> Result<Vec<Delivery>> {
    let deliveries: Vec<Delivery> = query_as(sql).bind(max).fetch_all(connection).await?;
    Ok(deliveries)
}

async fn apply(connection: &mut PgConnection, delivery: &Delivery, starts: Option<&Starts>) -> Result<()> {
    let (row, id, body) = delivery;
    let mut transaction = connection.begin().await?;
    // Like aftercommit's, the handler starts within an open transaction.
    if let Some(starts) = starts {
        starts.record([id.as_str()]);
    }
    query(EFFECT).bind(id.as_str()).bind(body.as_bytes()).execute(&mut *transaction).await?;
    let is_deleted: bool = query_scalar(DELETE).bind(*row).fetch_one(&mut *transaction).await?;
    if !is_deleted {
        return Err(delivered_twice());
    }
    Ok(transaction.commit().await?)
}

async fn apply_all(connection: &mut PgConnection, deliveries: &[Delivery]) -> Result<()> {
    let rows: Vec<i64> = deliveries.iter().map(|(row, _, _)| *row).collect();
    let ids: Vec<&str> = deliveries.iter().map(|(_, id, _)| id.as_str()).collect();
    let bodies: Vec<&[u8]> = deliveries.iter().map(|(_, _, body)| body.as_bytes()).collect();
    let mut transaction = connection.begin().await?;
    query(EFFECTS).bind(ids).bind(bodies).execute(&mut *transaction).await?;
    let deleted: i64 = query_scalar(DELETE_ALL).bind(rows).fetch_one(&mut *transaction).await?;
    if usize::try_from(deleted)? != deliveries.len() {
        return Err(delivered_twice());
    }
    Ok(transaction.commit().await?)
}

fn delivered_twice() -> Error {
    Error::new("pgmq delivered a message to two workers")
}
