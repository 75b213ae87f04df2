//! Reads the services' final state.

use super::Services;
use crate::checks::final_state::{Decided, FinalState, Outbox, Sent};
use crate::database::Database;

pub(super) async fn read(services: &Services) -> FinalState {
    let mut db = services.orders.connect().await;
    let orders: Vec<(i64, Option<bool>)> =
        sqlx::query_as("SELECT number, is_reserved FROM orders").fetch_all(&mut db).await.expect("orders");
    let answers: Vec<(i64, bool)> = sqlx::query_as("SELECT order_number, is_reserved FROM answers")
        .fetch_all(&mut db)
        .await
        .expect("answers");
    let sql = "SELECT order_number, customer, sequence, is_reserved FROM decisions ORDER BY position";
    let decisions: Vec<(i64, i64, i64, bool)> =
        sqlx::query_as(sql).fetch_all(&mut services.inventory.connect().await).await.expect("decisions");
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
            outbox("the order service's outbox", &services.orders, &services.inventory).await,
            outbox("the inventory service's outbox", &services.inventory, &services.orders).await,
        ],
        keeps_order: services.keeps_order,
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
