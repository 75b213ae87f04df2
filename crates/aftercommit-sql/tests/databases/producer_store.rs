//! An outbox with its sqlx pool, for tests of producers that have one body for every database.

use std::time::Duration;

use aftercommit_core::{Destination, Message};
use aftercommit_outbox::driver::{ClaimRequest, Claimed, Token};
use aftercommit_outbox::{Event, Orders, OutboxAdmin, OutboxStore};
use aftercommit_sql::{
    MySqlInbox, MySqlOutbox, OutboxSql, PgInbox, PgOutbox, SqliteInbox, SqliteOutbox, Statement,
};
use sqlx::{AssertSqlSafe, Pool, Transaction};

use crate::database::{HOUR, SqlStore};

pub(crate) trait ProducerStore:
    SqlStore<Connection: sqlx::Connection<Database = Self::Sqlx>> + Sized
{
    type Sqlx: sqlx::Database<Connection = Self::Connection>;
    type Outbox: OutboxStore<Connection = Self::Connection> + OutboxAdmin;

    /// A new one each time, as another relay has.
    fn new_outbox(&self) -> Self::Outbox;

    fn sqlx_pool(&self) -> &Pool<Self::Sqlx>;

    async fn statements(&self) -> OutboxSql;

    /// Runs a statement as any driver would, and returns the number of affected rows.
    async fn run(db: &mut Self::Connection, statement: Statement) -> u64;

    /// Commits events. Unlike [`transaction`](Self::transaction), it gets SQLite's write lock however often a relay polls.
    async fn append(&self, events: &[Event]);

    async fn transaction(&self) -> Transaction<'static, Self::Sqlx> {
        self.sqlx_pool().begin().await.unwrap()
    }

    /// Moves the time of all scheduled events into the past.
    async fn advance_schedule(&self, time: Duration) {
        let earlier = Self::shifted("not_before", -time.as_secs().cast_signed());
        self.execute(&format!("UPDATE {{s}}.outbox_scheduled SET not_before = {earlier}")).await;
    }
}

macro_rules! producing {
    ($inbox:ty, $outbox:ty, $sqlx:ty, $writer:ident => $begin:expr, $store:ident => $statements:expr) => {
        impl ProducerStore for $inbox {
            type Sqlx = $sqlx;
            type Outbox = $outbox;

            fn new_outbox(&self) -> $outbox {
                self.outbox()
            }

            fn sqlx_pool(&self) -> &Pool<$sqlx> {
                self.pool()
            }

            async fn statements(&self) -> OutboxSql {
                let $store = self;
                $statements
            }

            async fn append(&self, events: &[Event]) {
                let $writer = self;
                let mut tx = $begin.await.unwrap();
                self.outbox().append(&mut tx, events).await.unwrap();
                tx.commit().await.unwrap();
            }

            async fn run(db: &mut Self::Connection, statement: Statement) -> u64 {
                let query = statement
                    .text
                    .iter()
                    .fold(sqlx::query(AssertSqlSafe(statement.sql)), |query, it| query.bind(it));
                let query = statement.binary.iter().fold(query, |query, it| query.bind(it));
                query.execute(db).await.unwrap().rows_affected()
            }
        }
    };
}

producing!(PgInbox, PgOutbox, sqlx::Postgres, store => store.pool().begin(),
    store => OutboxSql::postgres().schema(store.schema().await.unwrap()).unwrap());
producing!(MySqlInbox, MySqlOutbox, sqlx::MySql, store => store.pool().begin(), _store => OutboxSql::mysql());
producing!(SqliteInbox, SqliteOutbox, sqlx::Sqlite, store => store.begin(), _store => OutboxSql::sqlite());

/// An event of the aggregate `order-1`.
pub(crate) fn event(id: &str) -> Event {
    let mut message = Message::new("{}").with_id(id.to_owned());
    message.aggregate_id = Some("order-1".to_owned());
    Event::new(Destination::new("orders"), message).unwrap()
}

/// Claims events without completing them, and returns their ids.
pub(crate) async fn claim(outbox: &impl OutboxStore, limit: usize) -> Vec<String> {
    let claimed =
        outbox.claim(&Token::new("relay", 1), HOUR, &ClaimRequest::new(limit, &Orders::default())).await;
    claimed.unwrap().into_iter().map(|event| event.id).collect()
}

/// Claims events and marks them as published.
pub(crate) async fn publish(outbox: &impl OutboxStore, limit: usize) -> Vec<Claimed> {
    let token = Token::new("relay", rand::random());
    let claimed = outbox.claim(&token, HOUR, &ClaimRequest::new(limit, &Orders::default())).await.unwrap();
    outbox.complete(&token, &Vec::from_iter(claimed.iter().map(|event| event.id.as_str()))).await.unwrap();
    claimed
}

pub(crate) async fn publish_ids(outbox: &impl OutboxStore, limit: usize) -> Vec<String> {
    publish(outbox, limit).await.into_iter().map(|event| event.id).collect()
}
