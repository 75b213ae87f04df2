//! `aborting-consumer … SOURCE`: a consumer that aborts on one of its messages.
//!
//! It prints `dead-lettered CLASS` for each dead letter and never exits normally.

use std::io::Write as _;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Failure, IdPolicy, Message, MissingId};
use aftercommit_end_to_end::database::effect;
use aftercommit_end_to_end::{crash_process, products};
use aftercommit_inbox::{Consumer, Handled, Handler};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;

pub(crate) async fn run(inbox: PgInbox, url: &str, source: &str) {
    let broker = products::connect(url).await.unwrap();
    let consumer = bare(Consumer::new(inbox, TestHandler))
        .ids(IdPolicy { missing: MissingId::GENERATE, ..IdPolicy::default() })
        .lanes(4)
        .max_batch(5)
        .on_dead_letter(|dead_letter| {
            // Flush, because the next message may abort this process.
            let mut out = std::io::stdout().lock();
            writeln!(out, "dead-lettered {}", dead_letter.class).and_then(|()| out.flush()).unwrap();
        });
    let running = consumer.start(broker, crash_process::subscription(source)).await.unwrap();
    panic!("the consumer ended: {:?}", running.ended().await);
}

struct TestHandler;

#[async_trait]
impl Handler<PgInbox> for TestHandler {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        let id = String::from_utf8_lossy(message.body.as_deref().unwrap_or_default()).into_owned();
        effect(db, &id, "").await?;
        if id == crash_process::ABORTING_ID {
            std::process::abort();
        }
        Ok(Handled::Applied)
    }
}
