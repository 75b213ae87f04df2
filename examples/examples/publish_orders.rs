//! Publishes `order.placed` events directly, without an outbox, and waits for the broker to confirm each one.

use aftercommit::core::PublishError;
use aftercommit::{Destination, Message, Outgoing};
use clap::Parser;

#[derive(Parser)]
struct Args {
    /// Broker URL, such as amqp://localhost, kafka://localhost:9092 or pulsar://localhost
    #[arg(long, default_value = "sqlqueue:queue.db")]
    broker: String,
    /// Exchange or topic
    #[arg(long, default_value = "orders")]
    to: String,
    /// Number of orders. They are numbered from 1, so a second run publishes duplicates
    #[arg(long, default_value_t = 100)]
    orders: u32,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let destination = Destination::new(args.to).with_routing_key("order.placed");
    let broker = aftercommit::connect(&args.broker).await?;
    let publisher = broker.publisher().await?;

    for number in 1..=args.orders {
        let order_id = format!("order-{number}");
        // Consumers deduplicate by the id. The key keeps the events of one order in sequence.
        let message = Message::new(serde_json::json!({ "order_id": order_id }).to_string())
            .with_id(format!("{order_id}-placed"))
            .with_key(order_id)
            .with_type("order.placed")
            .with_schema_version(1);
        match publisher.publish(Outgoing::new(destination.clone(), message)).await {
            Err(error @ (PublishError::Unroutable { .. } | PublishError::Refused { later: true, .. })) => {
                anyhow::bail!("{error}; start the consumer first, which declares the queue or topic")
            }
            result => result?,
        };
    }
    println!("published {} orders", args.orders);
    Ok(())
}
