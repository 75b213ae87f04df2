//! The consumer processes: the inventory service decides, and the order service records the answer.

use std::process::ExitCode;

use aftercommit_core::{Failure, Message, Subscription};
use aftercommit_inbox::{ConsumerError, Handled, Handler, typed};
use aftercommit_sql::{PgInbox, PgOutbox};
use sqlx::postgres::PgConnection;

use super::events::{Decision, INVENTORY_EVENTS, ORDER_EVENTS, Order};
use crate::consumers::consumer::{inbox, start};
use crate::database::Database;
use crate::driver::process;

/// Roles, and the consumers' names.
pub(super) const INVENTORY: &str = "inventory";
pub(super) const ORDERS: &str = "orders";

/// The subscriptions of the inventory service and of the order service.
pub(super) fn subscriptions() -> [Subscription; 2] {
    [(INVENTORY, ORDER_EVENTS), (ORDERS, INVENTORY_EVENTS)].map(|(consumer, source)| {
        Subscription::new(consumer, source).expect("valid names").failures_at_broker()
    })
}

pub(super) async fn inventory(db: &Database, url: &str) -> ExitCode {
    let [subscription, _] = subscriptions();
    let start = || async {
        let outbox = inbox(db)?.outbox();
        start(db, url, &subscription, inventory_handler(outbox)).await
    };
    process::run(start, ConsumerError::is_retryable, |running, end| running.until(end)).await
}

pub(super) async fn orders(db: &Database, url: &str) -> ExitCode {
    let [_, subscription] = subscriptions();
    let start = || start(db, url, &subscription, orders_handler());
    process::run(start, ConsumerError::is_retryable, |running, end| running.until(end)).await
}

fn inventory_handler(outbox: PgOutbox) -> impl Handler<PgInbox> {
    typed(move |db: &mut PgConnection, order: &Order, _: &Message| {
        let outbox = outbox.clone();
        Box::pin(async move {
            let decision = Decision::on(order);
            let sql = "INSERT INTO decisions (order_number, customer, sequence, is_reserved) VALUES ($1, $2, $3, $4)";
            sqlx::query(sql)
                .bind(order.number)
                .bind(order.customer)
                .bind(order.sequence)
                .bind(decision.is_reserved)
                .execute(&mut *db)
                .await?;
            let event = decision.event().map_err(|error| Failure::invariant(error.to_string()))?;
            outbox.append(db, &[event]).await?;
            Ok(if decision.is_reserved { Handled::Applied } else { Handled::Rejected })
        })
    })
}

fn orders_handler() -> impl Handler<PgInbox> {
    typed(|db: &mut PgConnection, decision: &Decision, _: &Message| {
        Box::pin(async move {
            let Decision { order, is_reserved } = *decision;
            sqlx::query("INSERT INTO answers (order_number, is_reserved) VALUES ($1, $2)")
                .bind(order)
                .bind(is_reserved)
                .execute(&mut *db)
                .await?;
            sqlx::query("UPDATE orders SET is_reserved = $2 WHERE number = $1")
                .bind(order)
                .bind(is_reserved)
                .execute(db)
                .await?;
            Ok(Handled::Applied)
        })
    })
}
