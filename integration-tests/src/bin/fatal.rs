//! A consumer that aborts on one of its messages, for a test to restart.
//!
//! `fatal BROKER-URL SOURCE POSTGRES-URL SCHEMA`. It prints `parked CLASS` for each dead letter and never exits
//! normally.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "test programs fail by panicking")]

use std::io::Write as _;

use aftercommit_core::{Failure, IdPolicy, Message, MissingId};
use aftercommit_inbox::{Consumer, Handled, Handler};
use aftercommit_integration_tests::database::{Database, effect};
use aftercommit_integration_tests::{fatal, products};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, source, postgres, schema] = arguments.as_slice() else {
        panic!("fatal BROKER-URL SOURCE POSTGRES-URL SCHEMA");
    };
    let broker = products::connect(url).await.unwrap();
    let consumer = Consumer::new(Database::existing(postgres, schema).inbox(), TestHandler)
        .ids(IdPolicy { missing: MissingId::GENERATE, ..IdPolicy::default() })
        .lanes(4)
        .max_batch(5)
        .on_dead_letter(|parked| {
            // Flush, because the next message may abort this process.
            let mut out = std::io::stdout().lock();
            writeln!(out, "parked {}", parked.class).and_then(|()| out.flush()).unwrap();
        });
    let running = consumer.start(broker, fatal::subscription(source)).await.unwrap();
    panic!("the consumer ended: {:?}", running.ended().await);
}

struct TestHandler;

#[async_trait]
impl Handler<PgInbox> for TestHandler {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        let id = String::from_utf8_lossy(message.body.as_deref().unwrap_or_default()).into_owned();
        effect(db, &id, "").await?;
        if id == fatal::ID {
            std::process::abort();
        }
        Ok(Handled::Applied)
    }
}
