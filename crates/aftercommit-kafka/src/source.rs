//! The Kafka source: a group member that replaces its client when that becomes unusable.

pub(crate) mod buffer;
mod fetch;
mod group;
mod health;
pub(crate) mod partition;
pub(crate) mod recorder;
mod settings;
pub(crate) mod topics;
mod unparker;

use aftercommit_core::{
    Batch, BrokerError, Capabilities, Delay, Hint, Order, Settled, Settlement, Signal, Source, SourceError,
    Subscription,
};
use async_trait::async_trait;
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::error::PRODUCT;
use buffer::End;
use group::membership::Membership;
use group::rejoin;
use recorder::Recorder;
use settings::SourceSettings;
use topics::Topics;

/// The default limit on unsettled deliveries.
const PREFETCH: u16 = 200;

pub(crate) struct KafkaSource {
    settings: SourceSettings,
    signal: Signal,
    state: State,
}

enum State {
    Member(Membership),
    /// Its client is being replaced.
    Rejoining(RejoinTask),
    Ended(String),
}

/// The task that rejoins the group. Aborted on drop.
struct RejoinTask(JoinHandle<Result<Membership, String>>);

impl Drop for RejoinTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl KafkaSource {
    /// Starts joining the group. The topics must exist.
    pub(crate) fn open(
        config: &Config,
        topics: Topics,
        group: &str,
        subscription: &Subscription,
        recorder: Option<Recorder>,
    ) -> Result<Self, BrokerError> {
        settings::check(config)?;
        let Subscription { prefetch, memory_budget, orders_keyless, .. } = *subscription;
        let (config, prefetch) = (config.clone(), prefetch.unwrap_or(PREFETCH));
        let settings = SourceSettings {
            config,
            topics,
            group: group.to_owned(),
            prefetch,
            memory_budget,
            orders_keyless,
            recorder,
        };
        let signal = Signal::new("source", "joining the group");
        let state = State::Member(Membership::open(&settings, signal.clone())?);
        Ok(Self { settings, signal, state })
    }

    /// Cancel safe: the state changes only after the last await.
    async fn step(&mut self, max: usize) -> Result<Option<Batch>, SourceError> {
        match &mut self.state {
            State::Member(member) => match member.take(max).await {
                // The buffer never returns an empty batch.
                Ok(deliveries) => Ok(Some(Batch::new(deliveries).ok_or(SourceError::Closed)?)),
                Err(End::Closed) => Err(SourceError::Closed),
                Err(End::Failed(what)) => Err(SourceError::Backend { what, source: None }),
                Err(end @ (End::Fenced(_) | End::Stuck(_) | End::BrokersLost(_))) => {
                    self.start_rejoin(end);
                    Ok(None)
                }
            },
            State::Rejoining(task) => {
                let result = (&mut task.0).await;
                self.state = match result {
                    Ok(Ok(member)) => State::Member(member),
                    Ok(Err(what)) => State::Ended(what),
                    // The runtime is shutting down.
                    Err(ended) => State::Ended(format!("the task that rejoins the group ended: {ended}")),
                };
                Ok(None)
            }
            State::Ended(what) => Err(SourceError::Backend { what: what.clone(), source: None }),
        }
    }

    fn start_rejoin(&mut self, end: End) {
        let (settings, signal) = (self.settings.clone(), self.signal.clone());
        let old = std::mem::replace(&mut self.state, State::Ended("the source has stopped".to_owned()));
        let State::Member(old) = old else { return };
        self.state = match (end, settings.config.instance.clone()) {
            (End::Fenced(what), Some(instance)) => State::Rejoining(RejoinTask(tokio::spawn(
                rejoin::after_fencing(old, settings, instance, signal, what),
            ))),
            (End::Stuck(_), _) => State::Rejoining(RejoinTask(tokio::spawn(async {
                Ok(rejoin::replace_client(old, settings, signal).await)
            }))),
            (End::BrokersLost(_), _) => {
                old.forget();
                State::Rejoining(RejoinTask(tokio::spawn(async move {
                    Ok(rejoin::join(&settings, &signal).await)
                })))
            }
            // Only static members can be fenced.
            (End::Fenced(what) | End::Failed(what), _) => State::Ended(what),
            (End::Closed, _) => State::Ended("the source is closed".to_owned()),
        };
    }
}

#[async_trait]
impl Source for KafkaSource {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new(PRODUCT, self.settings.prefetch.into());
        capabilities.settled = Settled::Confirmed;
        capabilities.settlement = Settlement::UpTo;
        capabilities.order = Order::PerKey;
        capabilities.hint = Hint::FirstTime;
        capabilities.delay = Delay::Held { longest: self.settings.config.longest_hold };
        capabilities.memory_budget = self.settings.memory_budget;
        capabilities.has_positions = true;
        capabilities
    }

    fn health(&self) -> Signal {
        self.signal.clone()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        loop {
            if let Some(batch) = self.step(max.max(1)).await? {
                return Ok(batch);
            }
        }
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        match self.state {
            State::Member(member) => member.close().await,
            // There is nothing to commit; the partitions' next owner reads the records again.
            State::Rejoining(_) => {
                self.signal.set_down("the source is closed");
                Ok(())
            }
            State::Ended(_) => Ok(()),
        }
    }
}
