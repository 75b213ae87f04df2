//! A producer that stores each order in the database, and sends its event through the outbox or as a dual write.

use std::time::Instant;

use aftercommit::outbox::Event;
use aftercommit::{Outgoing, connect};
use aftercommit_diagnostics::command::CommandError;

use super::assignment::Placing;
use super::journal::{Journal, Sender};
use crate::context::RunContext;
use crate::database;
use crate::error::doing;

/// Places the orders in sequence, until they are done or it reaches its crash point.
pub(super) async fn run(ctx: &RunContext, role: Placing) -> Result<(), CommandError> {
    let (db, journal) = (database::open(ctx).await?, Journal::new(ctx, None));
    let mut publisher = None;
    if !role.uses_outbox {
        let broker = connect(&ctx.broker).await.map_err(doing("connecting the producer"))?;
        publisher = Some(broker.publisher().await.map_err(doing("opening a publisher"))?);
    }
    for order in role.orders {
        let (message, since) = (order.message(), Instant::now());
        let event = Event::new(ctx.route(), message.clone()).map_err(doing("creating an event"))?;
        db.place(&message, role.uses_outbox.then_some(event)).await?;
        journal.sent(Sender::Producer, &message, since, "order_committed");
        if role.crash_after == Some(order) {
            journal.crash_after(Sender::Producer, &message, since);
        }
        if let Some(publisher) = &publisher {
            let published = publisher.publish(Outgoing::new(ctx.route(), message.clone())).await;
            published.map_err(doing("publishing an order"))?;
            journal.sent(Sender::Producer, &message, since, "confirmed");
        }
    }
    Ok(())
}
