//! Where `publish` sends its messages.

use aftercommit::driver::product_of;
use aftercommit::{Destination, Message};
use aftercommit_diagnostics::command::CommandError;

use crate::args::PublishArgs;
use crate::config::Config;

#[derive(Clone)]
pub(super) struct Target {
    pub(super) destination: Destination,
    /// Whether each message's type is its routing key, as for the events of an outbox.
    routes_by_type: bool,
}

impl Target {
    pub(super) fn of(args: &PublishArgs, config: Option<&Config>, url: &str) -> Result<Self, CommandError> {
        let broker = product_of(url).map_err(|error| CommandError::new(error, None))?;
        let fixed = |destination| Ok(Self { destination, routes_by_type: false });
        let selected = match (&args.to, config) {
            (Some(name), Some(config)) => config.select(name),
            (None, Some(config)) if config.subscriptions.len() == 1 => Some(config.first_selected()),
            _ => None,
        };
        let name = selected.map(|it| it.destination()).or(args.to.as_deref()).ok_or_else(|| {
            CommandError::Usage("the config file has several sources; choose one with --to".to_owned())
        })?;
        let is_topic = selected.is_some_and(|it| it.topic.is_some());
        match (&args.exchange, broker.routes) {
            (Some(exchange), true) => {
                fixed(Destination::new(exchange).with_routing_key(args.to.as_deref().unwrap_or_default()))
            }
            (Some(_), false) => {
                Err(CommandError::Usage(format!("{} has no exchanges; omit --exchange", broker.name)))
            }
            (None, true) if is_topic => {
                Ok(Self { destination: Destination::new(name), routes_by_type: true })
            }
            // The default exchange routes by queue name.
            (None, true) => fixed(Destination::new("").with_routing_key(name)),
            (None, false) => fixed(Destination::new(name)),
        }
    }

    pub(super) fn destination_of(&self, message: &Message) -> Destination {
        let destination = self.destination.clone();
        match &message.event_type {
            Some(event_type) if self.routes_by_type => destination.with_routing_key(event_type),
            _ => destination,
        }
    }
}
