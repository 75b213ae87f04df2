//! Checks that an exchange exists. A publish to a missing one closes the channel and fails all publishes in flight.
//!
//! A failed check closes its own channel too. lapin stores the error under the channel number and reports it to the
//! next channel with that number, so no channel can be opened once the numbers wrap around. The connection is replaced
//! before that.

use std::sync::Arc;

use aftercommit_core::BrokerError;
use lapin::types::ShortString;
use tokio::sync::Mutex;

use crate::client::Client;
use crate::config::Config;
use crate::topology::look_up_exchange;

pub(super) struct ExchangeProbe {
    config: Arc<Config>,
    current: Mutex<ProbeClient>,
}

struct ProbeClient {
    client: Arc<Client>,
    checks: u16,
}

impl ExchangeProbe {
    /// Uses `client` for the first checks.
    pub(super) fn new(config: Arc<Config>, client: Arc<Client>) -> Self {
        Self { config, current: Mutex::new(ProbeClient { client, checks: 0 }) }
    }

    /// The inner error is the broker's response to the passive declare.
    pub(super) async fn check(&self, exchange: ShortString) -> Result<Result<(), lapin::Error>, BrokerError> {
        let client = self.client().await?;
        client.on_channel(&self.config, async |channel| look_up_exchange(channel, &exchange).await).await
    }

    async fn client(&self) -> Result<Arc<Client>, BrokerError> {
        let mut current = self.current.lock().await;
        let connection = current.client.connection();
        // The other half of the channel numbers is reserved for concurrent checks and for publishing.
        if current.checks >= connection.configuration().channel_max() / 2 || !connection.status().connected()
        {
            let client = Arc::new(Client::open(&self.config, "publisher, exchange probe").await?);
            let before = std::mem::replace(&mut *current, ProbeClient { client, checks: 0 });
            if let Some(client) = Arc::into_inner(before.client) {
                client.close(None).await;
            }
        }
        current.checks += 1;
        Ok(Arc::clone(&current.client))
    }

    /// Closes the current connection.
    pub(super) async fn end(&self) {
        self.current.lock().await.client.close(None).await;
    }
}
