use std::time::Instant;

use aftercommit::{Outgoing, connect};
use aftercommit_diagnostics::command::CommandError;
use futures_util::StreamExt;

use super::journal::{Journal, Sender};
use crate::context::RunContext;
use crate::error::doing;
use crate::order::Order;

/// Publishes the orders in sequence, and waits for every confirm.
pub(super) async fn run(ctx: &RunContext, sends: Vec<Order>, at_once: usize) -> Result<(), CommandError> {
    let broker = connect(&ctx.broker).await.map_err(doing("connecting the producer"))?;
    let journal = Journal::new(ctx, None);
    let publisher = broker.publisher().await.map_err(doing("opening a publisher"))?;
    let send = |order: Order| {
        let (message, since) = (order.message(), Instant::now());
        let sending = publisher.publish(Outgoing::new(ctx.route(), message.clone()));
        async move { sending.await.map(|_| (message, since)) }
    };
    let mut confirms = futures_util::stream::iter(sends).map(send).buffered(at_once.max(1));
    while let Some(confirm) = confirms.next().await {
        let (message, since) = confirm.map_err(doing("publishing an order"))?;
        journal.sent(Sender::Producer, &message, since, "confirmed");
    }
    Ok(())
}
