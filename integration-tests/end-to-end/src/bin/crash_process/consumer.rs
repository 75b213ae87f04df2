//! `consumer … SOURCE SEAM`: a consumer from RabbitMQ or Kafka that kills itself at a seam of [`script`], or never with
//! `none`.
//!
//! It never exits normally. From Kafka it reads records without ids.

use std::sync::Arc;

use aftercommit_conformance::driver::bare;
use aftercommit_conformance::driver::faults::{
    Fault, FaultyBroker, FaultyHandler, FaultyStore, Script, Seam, Side,
};
use aftercommit_core::{Failure, IdPolicy, Message, Subscription};
use aftercommit_end_to_end::database::effect;
use aftercommit_end_to_end::products;
use aftercommit_end_to_end::until::TIMEOUT;
use aftercommit_inbox::{Consumer, Handled, Handler};
use aftercommit_sql::PgInbox;
use async_trait::async_trait;
use sqlx::postgres::PgConnection;

/// The crash points. Most use the second occurrence, so that some work precedes the crash.
fn script(name: &str) -> Script {
    let (seam, side) = match name {
        "none" => return Script::record(),
        "after-claim" => (Seam::Claim, Side::After),
        "after-handle" => (Seam::Handle, Side::After),
        "after-commit" => (Seam::Commit, Side::After),
        "after-ack" => (Seam::Ack, Side::After),
        "after-publish" => return Script::record().at(Seam::Publish, Side::After, 0, Fault::Crash),
        "after-300-commits" => return Script::record().at(Seam::Commit, Side::After, 299, Fault::Crash),
        other => panic!("no such seam: {other}"),
    };
    Script::record().at(seam, side, 1, Fault::Crash)
}

pub(crate) async fn run(inbox: PgInbox, url: &str, queue: &str, seam: &str) {
    let script = script(seam);
    let (broker, ids) = if url.starts_with("kafka") {
        (products::connect(url).await.unwrap(), IdPolicy::position())
    } else {
        (products::connect_with(url, TIMEOUT).await.unwrap(), IdPolicy::default())
    };
    let store = FaultyStore::new(inbox, script.clone());
    let running = bare(Consumer::new(store, FaultyHandler::new(TestHandler, script.clone())))
        .max_batch(2)
        .ids(ids)
        .start(
            Arc::new(FaultyBroker::new(broker, script.clone())),
            Subscription::new(queue, queue).expect("valid names").failures_at_broker(),
        )
        .await
        .unwrap();
    tokio::select! {
        _ = script.crashed() => {}
        ended = running.ended() => panic!("the consumer ended: {ended:?}"),
    }
    super::kill_self().await;
}

struct TestHandler;

#[async_trait]
impl Handler<FaultyStore<PgInbox>> for TestHandler {
    async fn handle(&self, db: &mut PgConnection, message: &Message) -> Result<Handled, Failure> {
        let mut id = String::from_utf8_lossy(message.id.as_deref().unwrap_or_default()).into_owned();
        if id.starts_with("position:") {
            id = String::from_utf8_lossy(message.body.as_deref().unwrap_or_default()).into_owned();
        }
        effect(db, &id, "").await?;
        if id == "bad" {
            return Err(Failure::invariant("no such order"));
        }
        Ok(Handled::Applied)
    }
}
