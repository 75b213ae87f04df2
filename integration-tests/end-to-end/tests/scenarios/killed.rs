//! Kills a consumer process (RabbitMQ, PostgreSQL) at five seams and restarts it: one effect per id and no loss.

mod server;

use std::time::Duration;

use aftercommit_end_to_end::crash_process::{command, expect_kill};
use aftercommit_end_to_end::queue::Queue;
use aftercommit_end_to_end::test_consumer::database;
use aftercommit_end_to_end::until::TIMEOUT;

use server::Server;

const MESSAGES: usize = 20;

/// The state between the kill and the restart. A transaction holds at most two messages, and the kill comes at the
/// second claim, handler call, commit or settlement.
struct StateAfterKill {
    effects: i64,
    left: i64,
}

#[tokio::test]
async fn after_the_claim() {
    let found = killed("after-claim").await;
    assert!(found.effects <= 2, "{} effects of the first transaction", found.effects);
}

#[tokio::test]
async fn after_the_handler() {
    let found = killed("after-handle").await;
    assert!(found.effects <= 2, "{} effects", found.effects);
}

#[tokio::test]
async fn after_the_commit_before_the_settlement() {
    let found = killed("after-commit").await;
    assert!(found.effects >= 2, "{} effects of two transactions", found.effects);
    let settled = i64::try_from(MESSAGES).unwrap() - found.left;
    assert!(settled < found.effects, "{settled} settled of {} applied", found.effects);
}

#[tokio::test]
async fn after_the_settlement() {
    let found = killed("after-ack").await;
    // One of the two settlements may be that of the poison message, which has no effect.
    assert!(found.effects >= 1, "{} effects", found.effects);
}

#[tokio::test]
async fn after_the_publish_of_a_dead_letter_before_the_settlement() {
    let found = killed("after-publish").await;
    assert!(found.left >= 1, "the original was settled before its dead letter was confirmed");
}

/// Kills a consumer at `seam`, then drains the queue with a second one. Returns the state in between.
async fn killed(seam: &str) -> StateAfterKill {
    let name = format!("killed-{seam}");
    let server = Server::get().await;
    let amqp = server.amqp_url();
    let queue = Queue::on(&amqp, &name, &name).await;
    let database = database().await.unwrap();
    let ids: Vec<String> = (0..MESSAGES).map(|number| format!("evt-{number:02}")).collect();
    // Here every settlement must match an effect, so the poison message is published only for the second run.
    let defers_poison = seam == "after-commit";
    if !defers_poison {
        queue.publish(["bad"]).await;
    }
    queue.publish(&ids).await;

    let start = |seam: &str| {
        let mut command = command(env!("CARGO_BIN_EXE_crash_process"), "consumer", &database, &amqp);
        command.arg(&name).arg(seam).spawn().unwrap()
    };
    expect_kill(start(seam), seam).await;
    let left = server.until_requeued(&name).await;
    let effects = database.number("SELECT count(*) FROM effects").await;
    assert_eq!(
        effects,
        database.number("SELECT count(*) FROM inbox_messages").await,
        "effects and inbox differ"
    );

    if defers_poison {
        queue.publish(["bad"]).await;
    }
    let mut second = start("none");
    database.expect_one_effect_each(&ids, TIMEOUT).await;
    server.until_settled(&name).await;
    if seam == "after-publish" {
        queue.wait_for_dead_letters(2).await;
    } else {
        // The dead letter may have been in flight at the kill.
        queue.wait_for_one_or_two_dead_letters().await;
    }
    second.kill().await.unwrap();
    let left_at_end = server.until_requeued(&name).await;
    assert_eq!(left_at_end, 0, "settled messages were redelivered");
    database.expect_one_effect_each(&ids, Duration::ZERO).await;

    database.drop_schema().await;
    StateAfterKill { effects, left }
}
