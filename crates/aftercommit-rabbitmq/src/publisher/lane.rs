//! One connection, its confirm-mode channel, and the publishes in flight on it.
//!
//! lapin attaches a returned message to whichever confirm comes next. Each publish therefore has an `aftercommit-nonce` header,
//! by which returns are matched.

use std::collections::{HashMap, HashSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BrokerError, PublishError, Signal};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, Stream, StreamExt};
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::types::ShortString;
use lapin::{Channel, Confirmation, Event};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::command::Command;
use super::exchange_probe::ExchangeProbe;
use super::outcome::{Confirm, Outcome};
use crate::client::Client;
use crate::config::Config;
use crate::error::{self, PRODUCT, code, reply_code};
use crate::message::{Prepared, pack};

/// How long to wait for the outcomes of in-flight publishes after the channel has closed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum interval between channel renewals on one connection.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The size of a frame excluding its payload.
const FRAME_OVERHEAD: usize = 8;

pub(super) struct Lane {
    config: Arc<Config>,
    client: Arc<Client>,
    probe: Arc<ExchangeProbe>,
    channel: Channel,
    events: Pin<Box<dyn Stream<Item = Event> + Send + Sync>>,
    in_flight: FuturesUnordered<Pin<Box<dyn Future<Output = Step> + Send>>>,
    /// Exchanges that existed when they were probed.
    known: HashSet<ShortString>,
    /// Publishes that wait for the probe of their exchange.
    waiting: HashMap<ShortString, Vec<Command>>,
    /// When a new channel was last requested.
    renewed: Option<Instant>,
}

enum Step {
    Ended(Outcome),
    Probed(ShortString, Result<Result<(), lapin::Error>, BrokerError>),
    Renewed(Result<Channel, BrokerError>),
}

impl Lane {
    pub(super) async fn open(config: &Arc<Config>) -> Result<Self, BrokerError> {
        let client = Arc::new(Client::open(config, "publisher").await?);
        // Subscribe before the first publish: lapin drops events that have no listener.
        let events = Box::pin(client.connection().events_listener());
        let channel = open_confirm_channel(config, &client).await?;
        Ok(Self {
            config: Arc::clone(config),
            probe: Arc::new(ExchangeProbe::new(Arc::clone(config), Arc::clone(&client))),
            client,
            channel,
            events,
            in_flight: FuturesUnordered::new(),
            known: HashSet::from([ShortString::default()]),
            waiting: HashMap::new(),
            renewed: None,
        })
    }

    pub(super) fn is_connected(&self) -> bool {
        self.channel.status().connected()
    }

    /// Whether the broker has blocked this connection because of a resource alarm.
    pub(super) fn is_blocked(&self) -> bool {
        self.client.connection().status().blocked()
    }

    /// How many publishes have no outcome yet.
    pub(super) fn in_flight_count(&self) -> usize {
        self.in_flight.len() + self.waiting.values().map(Vec::len).sum::<usize>()
    }

    /// Sends a publish, after probing its exchange if that is not known yet.
    pub(super) fn take(&mut self, command: Command) {
        let exchange = &command.prepared.exchange;
        if self.known.contains(exchange) {
            self.send(command);
        } else if let Some(waiting) = self.waiting.get_mut(exchange) {
            waiting.push(command);
        } else {
            let (probe, name) = (Arc::clone(&self.probe), exchange.clone());
            self.waiting.insert(name.clone(), vec![command]);
            self.in_flight.push(async move { Step::Probed(name.clone(), probe.check(name).await) }.boxed());
        }
    }

    /// Waits for the next event and reports any finished publish to its caller. `Err` means that the channel has
    /// closed.
    ///
    /// Cancel safe.
    pub(super) async fn step(&mut self, state: &Signal) -> Result<(), String> {
        let step = tokio::select! {
            biased;
            Some(event) = self.events.next() => {
                apply_event(&event, state);
                return Ok(());
            }
            Some(step) = self.in_flight.next() => step,
            else => std::future::pending().await,
        };
        match step {
            Step::Probed(exchange, found) => self.on_probed(exchange, found),
            // The old channel closes itself after its last publish.
            Step::Renewed(Ok(channel)) => self.channel = channel,
            // A lost connection is reported through the current channel.
            Step::Renewed(Err(_)) => {}
            Step::Ended(outcome) => match &outcome.result {
                Ok(confirm) => {
                    if matches!(confirm, Confirm::Nack) {
                        self.renew();
                    }
                    outcome.respond(self.client.captured(), false);
                }
                Err(error) => {
                    let reason = error::reason(error);
                    self.in_flight.push(std::future::ready(Step::Ended(outcome)).boxed());
                    return Err(reason);
                }
            },
        }
        Ok(())
    }

    /// Replaces the channel. A full quorum queue notifies its publishing channels, which then reject publishes locally.
    /// They are not notified when the limit is removed; only a new channel reaches the queue again.
    fn renew(&mut self) {
        if self.renewed.is_some_and(|at| at.elapsed() < RENEWAL_INTERVAL) {
            return;
        }
        self.renewed = Some(Instant::now());
        let (config, client) = (Arc::clone(&self.config), Arc::clone(&self.client));
        self.in_flight
            .push(async move { Step::Renewed(open_confirm_channel(&config, &client).await) }.boxed());
    }

    fn on_probed(&mut self, exchange: ShortString, found: Result<Result<(), lapin::Error>, BrokerError>) {
        let waiting = self.waiting.remove(&exchange).unwrap_or_default();
        // Since RabbitMQ 4.2.6 a passive declare needs a permission that publishing does not, so the publish decides.
        let is_denied = |error: &lapin::Error| reply_code(error) == Some(code::ACCESS_REFUSED);
        match found.map(|found| found.or_else(|error| if is_denied(&error) { Ok(()) } else { Err(error) })) {
            Ok(Ok(())) => {
                self.known.insert(exchange);
                waiting.into_iter().for_each(|command| self.send(command));
            }
            Ok(Err(error)) if reply_code(&error) == Some(code::NOT_FOUND) => {
                let reason = error::reason(&error);
                for command in waiting {
                    command.fail(|destination| PublishError::Refused {
                        destination,
                        reason: reason.clone(),
                        later: true,
                    });
                }
            }
            Ok(Err(error)) => fail_unsent(waiting, &error::reason(&error)),
            Err(error) => fail_unsent(waiting, &error.to_string()),
        }
    }

    fn send(&self, mut command: Command) {
        let max = usize::try_from(self.client.connection().configuration().frame_max()).unwrap_or(usize::MAX);
        if command.prepared.header_len + FRAME_OVERHEAD > max {
            pack(&mut command.prepared, max - FRAME_OVERHEAD);
        }
        let found = command.prepared.header_len + FRAME_OVERHEAD;
        if found > max {
            let reason =
                format!("properties and headers need a frame of {found} bytes; the maximum is {max}");
            return command.fail(|destination| PublishError::TooLarge { destination, reason });
        }
        let Command { destination, prepared, nonce, reply, .. } = command;
        let channel = self.channel.clone();
        self.in_flight.push(
            async move {
                let result = publish(&channel, prepared).await;
                Step::Ended(Outcome { destination, nonce, reply, result })
            }
            .boxed(),
        );
    }

    /// Reports the outcomes of in-flight publishes, within a timeout, and closes the connection.
    ///
    /// A lane never outlives its channel: lapin would write queued publishes to the closed channel, which kills the
    /// connection.
    pub(super) async fn end(mut self) {
        let mut ended = Vec::new();
        let all = timeout(DRAIN_TIMEOUT, async {
            while let Some(step) = self.in_flight.next().await {
                if let Step::Ended(outcome) = step {
                    ended.push(outcome);
                }
            }
        });
        let all = all.await.is_ok();
        let in_flight_at_close = ended.iter().filter(|outcome| outcome.was_in_flight_at_close()).count();
        for outcome in ended {
            let alone = all && in_flight_at_close == 1 && outcome.was_in_flight_at_close();
            outcome.respond(self.client.captured(), alone);
        }
        // Remaining callers notice that their reply sender is dropped.
        self.client.close(Some(&self.channel)).await;
        // A probe in progress holds the lock that ending it needs.
        self.in_flight.clear();
        self.probe.end().await;
    }
}

fn apply_event(event: &Event, state: &Signal) {
    match event {
        Event::ConnectionBlocked(reason) => {
            warn!(reason, "the broker blocks publishers");
            state.set_down(format!("the broker blocks publishers: {reason}"));
        }
        Event::ConnectionUnblocked => state.set_up(),
        _ => {}
    }
}

fn fail_unsent(waiting: Vec<Command>, reason: &str) {
    for command in waiting {
        let reason = format!("not sent: {reason}");
        command.fail(|destination| PublishError::Unknown { destination, reason, source: None });
    }
}

async fn open_confirm_channel(config: &Config, client: &Client) -> Result<Channel, BrokerError> {
    let channel = client.channel(config).await?;
    let confirm = channel.confirm_select(ConfirmSelectOptions::default());
    match timeout(config.connect_timeout, confirm).await {
        Ok(Ok(())) => Ok(channel),
        Ok(Err(error)) => Err(error::connect_failed(config.address(), error)),
        Err(elapsed) => {
            let (action, source) = ("enable publisher confirms within the timeout", Box::new(elapsed));
            Err(BrokerError::Backend { product: PRODUCT, action, source })
        }
    }
}

async fn publish(channel: &Channel, prepared: Prepared) -> Result<Confirm, lapin::Error> {
    let Prepared { exchange, routing_key, properties, body, header_len: _ } = prepared;
    let options = BasicPublishOptions { mandatory: true, immediate: false };
    let sent = channel.basic_publish(exchange, routing_key, options, &body, properties).await?;
    Ok(match sent.await? {
        // Ignore the return that lapin attaches to the confirm: it may belong to another publish.
        Confirmation::Ack(_) => Confirm::Ack,
        Confirmation::Nack(_) => Confirm::Nack,
        Confirmation::NotRequested => Confirm::NotRequested,
    })
}
