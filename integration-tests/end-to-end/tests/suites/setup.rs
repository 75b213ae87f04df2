//! A test's own source and schema on the shared servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::driver::dead_letter::header;
use aftercommit_core::{BoxError, Broker, Destination, HeaderValue, Message, Publisher, Subscription};
use aftercommit_end_to_end::database::Database;
use aftercommit_end_to_end::products::{self, Product};
use aftercommit_end_to_end::test_consumer::{database, id};
use aftercommit_end_to_end::unique_suffix;
use aftercommit_end_to_end::until::TIMEOUT;
use tokio::time::timeout;

pub(crate) struct Setup {
    pub(crate) product: Product,
    pub(crate) url: String,
    pub(crate) broker: Arc<dyn Broker>,
    pub(crate) publisher: Box<dyn Publisher>,
    pub(crate) subscription: Subscription,
    pub(crate) to: Destination,
    pub(crate) database: Database,
}

impl Setup {
    /// Declares the subscription that `with` builds from a unique name.
    pub(crate) async fn new(
        product: Product,
        test: &str,
        with: impl FnOnce(&str) -> Subscription,
    ) -> Result<Self, BoxError> {
        let name = format!("{test}-{}", unique_suffix());
        let url = match product {
            // These tests count dead letters exactly. If a busy machine let a lease expire, its message could have two.
            Product::SqlQueue => format!("{}?visibility=1800", product.url(&name)),
            Product::RocketMq => format!("{}&invisible_time=120000", product.url(&name)),
            Product::RabbitMq | Product::Classic | Product::Kafka | Product::Pulsar => product.url(&name),
        };
        let broker = products::connect(&url)
            .await
            .map_err(|error| format!("{error}\nStart the broker with `cargo xtask services up`"))?;
        let subscription = with(&name);
        broker.declare(&subscription).await?;
        let publisher = broker.publisher().await?;
        let to = product.destination(&subscription);
        let database = database().await?;
        Ok(Self { product, url, broker, publisher, subscription, to, database })
    }

    pub(crate) fn name(&self) -> &str {
        &self.subscription.source
    }

    pub(crate) async fn publish(&self, messages: Vec<Message>) {
        products::publish(&*self.publisher, &self.to, messages).await;
    }

    /// Reads exactly `count` dead letters, by id, and waits briefly for unexpected ones.
    pub(crate) async fn dead_letters(&self, count: usize) -> Result<BTreeMap<String, Message>, BoxError> {
        let all = self.subscription.clone().with_prefetch(u16::MAX)?;
        let mut source = self.broker.dead_letters(&all).await?;
        let mut found = Vec::new();
        loop {
            let wait = if found.len() < count { TIMEOUT } else { Duration::from_secs(1) };
            match timeout(wait, source.recv(usize::MAX)).await {
                Ok(batch) => found.extend(batch?),
                Err(_) => break,
            }
        }
        let dead_letters: BTreeMap<_, _> = found
            .iter()
            .map(|dead_letter| (id(&dead_letter.message), (*dead_letter.message).clone()))
            .collect();
        // Closing without settling leaves them queued.
        source.close().await?;
        if found.len() != count || dead_letters.len() != count {
            return Err(
                format!("{} dead letters, {} ids, not {count}", found.len(), dead_letters.len()).into()
            );
        }
        Ok(dead_letters)
    }
}

pub(crate) fn messages_with_ids(ids: &[String]) -> Vec<Message> {
    ids.iter().map(|id| message_with_id(id)).collect()
}

pub(crate) fn message_with_id(id: &str) -> Message {
    Message::new(id.to_owned()).with_id(id.to_owned())
}

pub(crate) fn class(message: &Message) -> &str {
    message.headers.get(header::CLASS).and_then(HeaderValue::as_str).unwrap_or("none")
}

/// An integer on brokers with typed headers, otherwise text.
pub(crate) fn attempts(message: &Message) -> i64 {
    let found = message.headers.get(header::ATTEMPTS);
    found.and_then(|value| value.as_i64().or_else(|| value.as_str()?.parse().ok())).unwrap_or(0)
}
