//! A subscription that goes on by itself.

pub(crate) mod buffer;
mod fetch;
mod group;
mod health;
pub(crate) mod partition;
pub(crate) mod topics;
mod unparker;

use aftercommit_core::{
    Batch, BrokerError, Capabilities, Delay, Hint, Order, Settled, Settlement, Signal, Source, SourceError,
};
use async_trait::async_trait;
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::error::PRODUCT;
use buffer::End;
use group::membership::{Membership, Terms};
use group::rejoin;
use topics::Topics;

/// How many deliveries are out unsettled if nobody says.
const PREFETCH: u16 = 200;

/// The deliveries of one subscription to one member of a group.
pub(crate) struct KafkaSource {
    terms: Terms,
    signal: Signal,
    state: State,
}

enum State {
    Member(Membership),
    /// Its client is being replaced.
    Away(Returning),
    Over(String),
}

/// Looks for a way back into the group, until it is dropped.
struct Returning(JoinHandle<Result<Membership, String>>);

impl Drop for Returning {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl KafkaSource {
    /// Joins the group, and answers with an error if that cannot be begun now. The topics are there.
    pub(crate) fn open(
        config: &Config,
        topics: Topics,
        group: &str,
        prefetch: Option<u16>,
    ) -> Result<Self, BrokerError> {
        let (config, prefetch) = (config.clone(), prefetch.unwrap_or(PREFETCH));
        let terms = Terms { config, topics, group: group.to_owned(), prefetch };
        let signal = Signal::new("source", "joining the group");
        let state = State::Member(Membership::open(&terms, signal.clone())?);
        Ok(Self { terms, signal, state })
    }

    /// Cancel safe: the state changes after the last wait.
    async fn turn(&mut self, max: usize) -> Result<Option<Batch>, SourceError> {
        match &mut self.state {
            State::Member(member) => match member.take(max).await {
                // The shelf answers with at least one.
                Ok(deliveries) => Ok(Some(Batch::new(deliveries).ok_or(SourceError::Closed)?)),
                Err(End::Closed) => Err(SourceError::Closed),
                Err(End::Failed(what)) => Err(SourceError::Backend { what, source: None }),
                Err(end @ (End::Fenced(_) | End::Stuck(_) | End::Mute(_))) => {
                    self.look_for_a_way_back(end);
                    Ok(None)
                }
            },
            State::Away(returning) => {
                let returned = (&mut returning.0).await;
                self.state = match returned {
                    Ok(Ok(member)) => State::Member(member),
                    Ok(Err(what)) => State::Over(what),
                    // The runtime ends.
                    Err(ended) => State::Over(format!("nobody joins again: {ended}")),
                };
                Ok(None)
            }
            State::Over(what) => Err(SourceError::Backend { what: what.clone(), source: None }),
        }
    }

    fn look_for_a_way_back(&mut self, end: End) {
        let (terms, signal) = (self.terms.clone(), self.signal.clone());
        let before = std::mem::replace(&mut self.state, State::Over("it has ended".to_owned()));
        let State::Member(before) = before else { return };
        self.state = match (end, terms.config.instance.clone()) {
            (End::Fenced(what), Some(instance)) => {
                State::Away(Returning(tokio::spawn(rejoin::again(before, terms, instance, signal, what))))
            }
            (End::Stuck(_), _) => State::Away(Returning(tokio::spawn(async {
                Ok(rejoin::instead(before, terms, signal).await)
            }))),
            (End::Mute(_), _) => {
                before.forget();
                State::Away(Returning(tokio::spawn(async move { Ok(rejoin::anew(&terms, &signal).await) })))
            }
            // Who has no name is not fenced.
            (End::Fenced(what) | End::Failed(what), _) => State::Over(what),
            (End::Closed, _) => State::Over("it is closed".to_owned()),
        };
    }
}

#[async_trait]
impl Source for KafkaSource {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::new(PRODUCT, self.terms.prefetch.into());
        capabilities.settled = Settled::Confirmed;
        capabilities.settlement = Settlement::UpTo;
        capabilities.order = Order::PerKey;
        capabilities.hint = Hint::FirstTime;
        capabilities.delay = Delay::Held { longest: self.terms.config.longest_hold };
        capabilities
    }

    fn health(&self) -> Signal {
        self.signal.clone()
    }

    async fn recv(&mut self, max: usize) -> Result<Batch, SourceError> {
        loop {
            if let Some(batch) = self.turn(max.max(1)).await? {
                return Ok(batch);
            }
        }
    }

    async fn close(self: Box<Self>) -> Result<(), SourceError> {
        match self.state {
            State::Member(member) => member.close().await,
            // Nothing of it is to be committed: whoever has the partitions reads them again.
            State::Away(_) => {
                self.signal.set_down("the source is closed");
                Ok(())
            }
            State::Over(_) => Ok(()),
        }
    }
}
