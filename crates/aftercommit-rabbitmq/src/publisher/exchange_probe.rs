//! Looks whether an exchange is there: the broker answers a publish to a missing one by closing the channel under all others.
//!
//! It closes the channel of a look as well. lapin keeps the reason under the channel's number and tells it to the next channel
//! that has the number, once all have been in use: none opens any more on such a connection. So a connection is replaced before
//! that.

use std::sync::Arc;

use aftercommit_core::BrokerError;
use lapin::ExchangeKind;
use lapin::options::ExchangeDeclareOptions;
use lapin::types::{FieldTable, ShortString};
use tokio::sync::Mutex;

use crate::client::Client;
use crate::config::Config;

pub(super) struct ExchangeProbe {
    config: Arc<Config>,
    current: Mutex<ProbeClient>,
}

struct ProbeClient {
    client: Arc<Client>,
    checks: u16,
}

impl ExchangeProbe {
    /// The first looks are made on this connection.
    pub(super) fn new(config: Arc<Config>, client: Arc<Client>) -> Self {
        Self { config, current: Mutex::new(ProbeClient { client, checks: 0 }) }
    }

    /// The inner error is the broker's answer to the look.
    pub(super) async fn check(&self, exchange: ShortString) -> Result<Result<(), lapin::Error>, BrokerError> {
        let client = self.client().await?;
        client
            .on_channel(&self.config, async |channel| {
                let options = ExchangeDeclareOptions { passive: true, ..ExchangeDeclareOptions::default() };
                channel.exchange_declare(exchange, ExchangeKind::Topic, options, FieldTable::default()).await
            })
            .await
    }

    async fn client(&self) -> Result<Arc<Client>, BrokerError> {
        let mut current = self.current.lock().await;
        let connection = current.client.connection();
        // The other half is for looks side by side and for publishing.
        if current.checks >= connection.configuration().channel_max() / 2 || !connection.status().connected()
        {
            let client = Arc::new(Client::open(&self.config, "publisher, looking for exchanges").await?);
            let before = std::mem::replace(&mut *current, ProbeClient { client, checks: 0 });
            if let Some(client) = Arc::into_inner(before.client) {
                client.close(None).await;
            }
        }
        current.checks += 1;
        Ok(Arc::clone(&current.client))
    }

    /// Ends the connection of the last looks.
    pub(super) async fn end(&self) {
        self.current.lock().await.client.close(None).await;
    }
}
