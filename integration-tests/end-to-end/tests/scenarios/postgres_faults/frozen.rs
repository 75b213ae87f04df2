//! A consumer process that is frozen while it holds a claim.

use std::time::Duration;

use aftercommit_conformance::driver::bare;
use aftercommit_core::{Message, Subscription};
use aftercommit_end_to_end::database::{Database, effect};
use aftercommit_end_to_end::foreign::Script;
use aftercommit_end_to_end::products::{connect, proxied_rabbitmq};
use aftercommit_end_to_end::until::{TIMEOUT, until};
use aftercommit_inbox::{Consumer, Handled, handler_fn};
use aftercommit_sql::PgInbox;
use rustix::process::Signal;
use sqlx::postgres::PgConnection;
use tokio::process::Command;

use super::fixture::{Fixture, inserting_handler};

const NAME: &str = "postgres_faults::frozen::frozen_process_loses_its_claim_after_the_idle_timeout";
const ROLE: &str = "AFTERCOMMIT_TEST_FROZEN";

/// The process is stopped between two statements. Its broker connection ends, so that the successor gets the message and
/// rechecks the claim; the server ends the frozen transaction after its idle timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_process_loses_its_claim_after_the_idle_timeout() {
    if let Ok(role) = std::env::var(ROLE) {
        return run_child(&role).await;
    }
    let fixture = Fixture::new("frozen").await;
    let (proxy, proxied) = proxied_rabbitmq();
    let role = [&fixture.db.url(), fixture.db.schema(), &proxied].join("\n");
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", NAME, "--nocapture"]).env(ROLE, role);
    let mut child = Script::spawn("the consumer", &mut command);

    fixture.queue.publish(["X"]).await;
    child.wait_for("its claim", TIMEOUT, |line| line.contains("holding")).await;
    child.signal(Signal::STOP);
    let successor = fixture.start(fixture.consumer(inserting_handler())).await;
    proxy.cut();
    let has_timed_out = || async { !fixture.log_lines("55P03").await.is_empty() };
    until("the successor finds the frozen handler's claim", TIMEOUT, has_timed_out).await;
    let one = ["X".to_owned()];
    fixture.db.expect_one_effect_each(&one, TIMEOUT).await;

    // On resuming it finds its transaction terminated; any redelivery is a duplicate.
    child.signal(Signal::CONT);
    child.wait_for("its failed write", TIMEOUT, |line| line.contains("second write failed")).await;
    drop(child);
    fixture.finish([successor], &one).await;
    fixture.queue.wait_for_dead_letters(0).await;
}

/// The child process: claims, prints `holding`, and writes again after the idle timeout.
async fn run_child(role: &str) {
    let [database, schema, amqp] = role.split('\n').collect::<Vec<_>>()[..] else { panic!("{role}") };
    let database = Database::existing(database, schema);
    let options = database.options().idle_in_transaction_timeout(IDLE).unwrap();
    let handler = handler_fn(|db: &mut PgConnection, message: &Message| {
        Box::pin(async move {
            effect(db, "X", "frozen").await?;
            println!("\nholding {:?}", message.id);
            // The clock runs while the process is stopped, so this has elapsed when it resumes.
            tokio::time::sleep(IDLE).await;
            let second_write = effect(db, "X", "awake").await;
            println!(
                "\n{}",
                if second_write.is_err() { "second write failed" } else { "second write succeeded" }
            );
            second_write?;
            Ok(Handled::Applied)
        })
    });
    let broker = connect(amqp).await.unwrap();
    let consumer =
        bare(Consumer::new(PgInbox::with_options(database.pool(6), options), handler)).deadline(None);
    let subscription = Subscription::new(schema, schema).unwrap().failures_at_broker();
    consumer.run(broker, subscription, std::future::pending()).await.unwrap();
}

/// Long enough to start the successor and inspect the frozen transaction, even on a busy machine.
const IDLE: Duration = Duration::from_secs(25);
