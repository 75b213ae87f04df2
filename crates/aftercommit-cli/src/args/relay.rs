//! The arguments of `relay`.

mod consumers;
mod settings;

pub(crate) use self::settings::RelaySettings;
use super::{ConnectionArgs, ServiceArgs, StoreArgs, url};

const EXAMPLES: &str = "\
Examples:
  aftercommit relay --config stock.toml
  aftercommit relay --database postgres://app@localhost/shop --broker amqp://guest:guest@localhost:5672
  aftercommit relay --database sqlite:shop.db --broker kafka://localhost:9092 --order partition --order metrics=none
  aftercommit relay --database sqlite:shop.db --broker amqp://guest:guest@localhost:5672 --allow-unroutable-type order.noted
  aftercommit relay --database sqlite:shop.db --broker 'amqp://guest:guest@localhost:5672?management=http://localhost:15672' \
    --consumer inventory-service --source inventory.orders --binding orders.events/order.created \
    --consumer shipping --source shipping --binding orders.events/order.paid

A relay creates no queue; it waits until each required consumer has declared its own.
--config supplies the URLs, the schema and the settings in its [relay] table, which the flags override.
Any number of relays may run on one outbox; those on different brokers need different destinations.
SIGTERM and Ctrl-C shut the relay down gracefully.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RelayArgs {
    /// URL of the broker to publish to [env: AFTERCOMMIT_BROKER_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) broker: Option<url::SecretUrl>,
    /// URL of the PostgreSQL broker that was used before. The relay waits until that is closed [env: AFTERCOMMIT_PREVIOUS_BROKER_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) previous_broker: Option<url::SecretUrl>,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
    #[command(flatten)]
    pub(crate) settings: RelaySettings,
    #[command(flatten)]
    pub(crate) service: ServiceArgs,
}

impl RelayArgs {
    pub(super) fn notes(&self) -> Vec<String> {
        self.connection.notes_with_broker(self.broker.as_deref())
    }
}
