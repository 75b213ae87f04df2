//! The checks that run after the last fault.

use tokio::time::Instant;

use super::super::fleet::Fleet;
use super::super::verdict::{PATIENCE, drains, has_no_deadlocks};
use super::books::{Books, Decided, Outbox, Sent};
use super::producer::PRODUCERS;
use super::shop::Shop;
use crate::database::Database;
use crate::until::until;

pub(super) async fn check(shop: &Shop, fleet: &Fleet) {
    println!("soak: logs of the processes while it runs: {}", fleet.logs().display());
    let start = Instant::now();
    fleet.stop_some(0..usize::try_from(PRODUCERS).expect("a small count")).await;
    let orders = shop.orders.number("SELECT count(*) FROM orders").await;
    let orders = usize::try_from(orders).expect("not negative");
    drains(fleet, orders, || async { shop.counts().await.map(|counts| counts.answers) }).await;
    println!("soak: all answered after {:.1?}", start.elapsed());
    until("nothing is left to send or to consume", PATIENCE, || async {
        fleet.check_running().await;
        for db in [&shop.orders, &shop.inventory] {
            let left = db.number("SELECT count(*) FROM outbox_events WHERE status <> 'published'").await;
            if left > 0 {
                return Err(format!("{left} events are in the outbox of {}", db.schema()));
            }
        }
        shop.topology.is_drained().await
    })
    .await;
    println!("soak: nothing is left after {:.1?}", start.elapsed());
    fleet.stop().await;
    // Any message that the consumers left unacknowledged would remain.
    until("nothing is redelivered", PATIENCE, || shop.topology.is_drained()).await;
    for db in [&shop.orders, &shop.inventory] {
        db.nothing_is_idle_in_a_transaction().await;
    }
    has_no_deadlocks(&shop.orders).await;

    let books = books(shop).await;
    let findings = books.findings();
    let first: Vec<_> = findings.iter().take(12).map(String::as_str).collect();
    assert!(findings.is_empty(), "{} findings: {}", findings.len(), first.join("; "));
    let reserved = books.decisions.iter().filter(|decided| decided.is_reserved).count();
    let [reclaimed, reclaimed_back] = [reclaimed(&shop.orders).await, reclaimed(&shop.inventory).await];
    fleet.remove_logs();
    println!(
        "soak: {} orders = {reserved} reservations + {} rejections = {} answers; \
         {reclaimed} and {reclaimed_back} events were claimed more than once",
        books.orders.len(),
        books.decisions.len() - reserved,
        books.answers.len(),
    );
}

async fn reclaimed(db: &Database) -> i64 {
    db.number("SELECT count(*) FROM outbox_events WHERE claims > 1").await
}

async fn books(shop: &Shop) -> Books {
    let mut db = shop.orders.connect().await;
    let orders: Vec<(i64, Option<bool>)> =
        sqlx::query_as("SELECT number, is_reserved FROM orders").fetch_all(&mut db).await.expect("orders");
    let answers: Vec<(i64, bool)> = sqlx::query_as("SELECT order_number, is_reserved FROM answers")
        .fetch_all(&mut db)
        .await
        .expect("answers");
    let sql = "SELECT order_number, customer, sequence, is_reserved FROM decisions ORDER BY position";
    let decisions: Vec<(i64, i64, i64, bool)> =
        sqlx::query_as(sql).fetch_all(&mut shop.inventory.connect().await).await.expect("decisions");
    let decided = |(order, customer, sequence, is_reserved)| Decided {
        order: plain(order),
        customer: plain(customer),
        sequence: plain(sequence),
        is_reserved,
    };
    Books {
        orders: orders.into_iter().map(|(number, noted)| (plain(number), noted)).collect(),
        decisions: decisions.into_iter().map(decided).collect(),
        answers: answers.into_iter().map(|(number, reported)| (plain(number), reported)).collect(),
        outboxes: [
            outbox("the order service's outbox", &shop.orders, &shop.inventory).await,
            outbox("the inventory service's outbox", &shop.inventory, &shop.orders).await,
        ],
        keeps_order: shop.topology.keeps_order(),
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
        position: aggregate.zip(sequence.map(plain)),
    };
    Outbox { name, events: events.into_iter().map(sent).collect(), handled: handled.into_iter().collect() }
}

fn plain(number: i64) -> usize {
    usize::try_from(number).expect("not negative")
}
