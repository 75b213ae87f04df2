//! The checks that run after the last fault.

use tokio::time::Instant;

use super::super::fleet::Fleet;
use super::super::verdict::{STEP_TIMEOUT, assert_no_deadlocks, wait_until_drained};
use super::environment::Environment;
use super::producer::PRODUCERS;
use crate::database::Database;
use crate::soak::checks::final_state::{Decided, FinalState, Outbox, Sent};
use crate::until::until;

pub(super) async fn check(environment: &Environment, fleet: &Fleet) {
    println!("soak: logs of the processes while it runs: {}", fleet.logs().display());
    let start = Instant::now();
    fleet.stop_some(0..usize::try_from(PRODUCERS).expect("a small count")).await;
    let orders = environment.orders.number("SELECT count(*) FROM orders").await;
    let orders = usize::try_from(orders).expect("not negative");
    wait_until_drained(fleet, orders, || async { environment.counts().await.map(|counts| counts.answers) })
        .await;
    println!("soak: all answered after {:.1?}", start.elapsed());
    until("nothing is left to send or to consume", STEP_TIMEOUT, || async {
        fleet.check_running().await;
        for db in [&environment.orders, &environment.inventory] {
            let left = db.number("SELECT count(*) FROM outbox_events WHERE status <> 'published'").await;
            if left > 0 {
                return Err(format!("{left} events are in the outbox of {}", db.schema()));
            }
        }
        environment.topology.is_drained().await
    })
    .await;
    println!("soak: nothing is left after {:.1?}", start.elapsed());
    fleet.stop().await;
    // Any message that the consumers left unacknowledged would remain.
    until("nothing is redelivered", STEP_TIMEOUT, || environment.topology.is_drained()).await;
    for db in [&environment.orders, &environment.inventory] {
        db.assert_no_idle_transaction().await;
    }
    assert_no_deadlocks(&environment.orders).await;

    let final_state = final_state(environment).await;
    let findings = final_state.findings();
    let first: Vec<_> = findings.iter().take(12).map(String::as_str).collect();
    assert!(findings.is_empty(), "{} findings: {}", findings.len(), first.join("; "));
    let reserved = final_state.decisions.iter().filter(|decided| decided.is_reserved).count();
    let [reclaimed, reclaimed_back] =
        [reclaimed(&environment.orders).await, reclaimed(&environment.inventory).await];
    fleet.remove_logs();
    println!(
        "soak: {} orders = {reserved} reservations + {} rejections = {} answers; \
         {reclaimed} and {reclaimed_back} events were claimed more than once",
        final_state.orders.len(),
        final_state.decisions.len() - reserved,
        final_state.answers.len(),
    );
}

async fn reclaimed(db: &Database) -> i64 {
    db.number("SELECT count(*) FROM outbox_events WHERE claims > 1").await
}

async fn final_state(environment: &Environment) -> FinalState {
    let mut db = environment.orders.connect().await;
    let orders: Vec<(i64, Option<bool>)> =
        sqlx::query_as("SELECT number, is_reserved FROM orders").fetch_all(&mut db).await.expect("orders");
    let answers: Vec<(i64, bool)> = sqlx::query_as("SELECT order_number, is_reserved FROM answers")
        .fetch_all(&mut db)
        .await
        .expect("answers");
    let sql = "SELECT order_number, customer, sequence, is_reserved FROM decisions ORDER BY position";
    let decisions: Vec<(i64, i64, i64, bool)> =
        sqlx::query_as(sql).fetch_all(&mut environment.inventory.connect().await).await.expect("decisions");
    let decided = |(order, customer, sequence, is_reserved)| Decided {
        order: to_usize(order),
        customer: to_usize(customer),
        sequence: to_usize(sequence),
        is_reserved,
    };
    FinalState {
        orders: orders.into_iter().map(|(number, recorded)| (to_usize(number), recorded)).collect(),
        decisions: decisions.into_iter().map(decided).collect(),
        answers: answers.into_iter().map(|(number, reported)| (to_usize(number), reported)).collect(),
        outboxes: [
            outbox("the order service's outbox", &environment.orders, &environment.inventory).await,
            outbox("the inventory service's outbox", &environment.inventory, &environment.orders).await,
        ],
        keeps_order: environment.topology.keeps_order(),
    }
}

async fn outbox(name: &'static str, from: &Database, to: &Database) -> Outbox {
    // Events that were marked together share a timestamp and are sorted by position, so their publish order is not
    // checked.
    let sql =
        "SELECT event_id, status, aggregate_id, sequence FROM outbox_events ORDER BY published_at, position";
    let events: Vec<(String, String, Option<String>, Option<i64>)> =
        sqlx::query_as(sql).fetch_all(&mut from.connect().await).await.expect("events");
    let handled: Vec<String> = sqlx::query_scalar("SELECT message_id FROM inbox_messages")
        .fetch_all(&mut to.connect().await)
        .await
        .expect("an inbox");
    let sent = |(id, status, aggregate, sequence): (_, _, Option<_>, Option<_>)| Sent {
        id,
        status,
        position: aggregate.zip(sequence.map(to_usize)),
    };
    Outbox { name, events: events.into_iter().map(sent).collect(), handled: handled.into_iter().collect() }
}

fn to_usize(number: i64) -> usize {
    usize::try_from(number).expect("not negative")
}
