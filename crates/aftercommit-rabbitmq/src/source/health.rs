//! Detects a quorum queue that has lost its leader or its majority. The broker does not notify consumers of this.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Signal;
use lapin::Channel;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::generation::Generation;
use super::session::barrier;
use super::spec::SubscriptionSpec;
use crate::client::Client;
use crate::error::{self, code, reply_code};
use crate::topology::{declare_passive, lost_majority};

/// The time between two probes of an idle queue, and the timeout of each.
const PERIOD: Duration = Duration::from_secs(4);
/// How many probes in a row must fail: a leader election is not an outage.
const FAILURES: u32 = 2;
const ADVICE: &str = "check that a majority of its nodes is running";

/// Keeps `signal` in step with the queue's availability while the session is subscribed.
pub(super) async fn watch(
    spec: &SubscriptionSpec,
    generation: Arc<Generation>,
    signal: &Signal,
) -> Infallible {
    let mut prober =
        Prober { spec, generation: &generation, connection: None, is_supported: None, last_depth: None };
    let (mut received, mut failures) = (generation.received(), 0);
    loop {
        sleep(PERIOD).await;
        let has_received = std::mem::replace(&mut received, generation.received()) != received;
        let is_full = generation.unacked().len() >= usize::from(spec.prefetch);
        match if has_received || is_full { None } else { prober.failure().await } {
            None if std::mem::take(&mut failures) >= FAILURES => {
                info!(queue = %spec.queue, "the queue is available again");
                signal.set_up();
            }
            None => {}
            Some(reason) => {
                failures += 1;
                if failures == FAILURES {
                    warn!(queue = %spec.queue, reason, "the queue is unavailable");
                    signal.set_down(format!("queue {} is unavailable: {reason}", spec.queue));
                }
            }
        }
    }
}

/// Has its own connection, which the broker may close in response to a probe.
struct Prober<'a> {
    spec: &'a SubscriptionSpec,
    generation: &'a Generation,
    connection: Option<(Client, Channel)>,
    /// Whether the queue can be probed and may be a quorum queue. `None` before the first probe.
    is_supported: Option<bool>,
    last_depth: Option<u32>,
}

impl Prober<'_> {
    /// Why the queue is unavailable; `None` if there is no evidence of that.
    async fn failure(&mut self) -> Option<String> {
        let SubscriptionSpec { config, queue, settings, .. } = self.spec;
        if self.is_supported.is_none() {
            let declared = settings.declared(queue.as_str()).await;
            self.is_supported = Some(declared.is_null() || declared["type"] == "quorum");
        }
        if self.is_supported == Some(false) {
            return None;
        }
        let (client, channel) =
            match self.connection.take().filter(|(_, channel)| channel.status().connected()) {
                Some(open) => open,
                // An unreachable broker is detected by the session's heartbeats.
                None => self.connect().await?,
            };
        match timeout(PERIOD, self.probe(&client, &channel)).await {
            Ok(Ok(reason)) => {
                self.connection = Some((client, channel));
                let reason = match reason {
                    Some(reason) => reason,
                    None => timeout(PERIOD, lost_majority(config, queue.as_str())).await.ok()??,
                };
                Some(format!("{reason}; {ADVICE}"))
            }
            Ok(Err(error)) if is_unsupported(&error) => {
                debug!(%queue, %error, "the queue cannot be probed");
                self.is_supported = Some(false);
                None
            }
            Ok(Err(error)) => Some(error::reason(&error)),
            Err(_) => Some(format!("no response within {PERIOD:?}; {ADVICE}")),
        }
    }

    /// A passive declare needs only a leader, so the majority is inferred from its counts.
    async fn probe(&mut self, client: &Client, channel: &Channel) -> Result<Option<String>, lapin::Error> {
        let queue = declare_passive(channel, &self.spec.queue).await?;
        let (depth, consumers) = (queue.message_count(), queue.consumer_count());
        let is_unchanged = self.last_depth.replace(depth) == Some(depth);
        // The consumer count leaves out those that wait behind a single active consumer.
        let may_be_standby = self.generation.received() == 0;
        match (depth, consumers) {
            // Without a leader the broker reports no consumers, although we are one.
            (_, 0) => Ok(Some("it has no leader".to_owned())),
            (0, _) => self.await_majority(client).await.map(|()| None),
            _ => Ok((is_unchanged && !may_be_standby)
                .then(|| format!("it delivers none of its {depth} messages"))),
        }
    }

    /// The counts of an empty queue show nothing, so without the management API only a [`barrier`] can tell.
    async fn await_majority(&self, client: &Client) -> Result<(), lapin::Error> {
        let SubscriptionSpec { config, queue, is_ordered, .. } = self.spec;
        // If more than a whole prefetch arrives during the barrier, it is assigned one message. That message returns to the head
        // of the queue when the channel closes, and no other can overtake it while our window stays full.
        let _no_acks = self.generation.acked.lock().await;
        if *is_ordered || config.management.is_some() || !self.generation.unacked().is_empty() {
            return Ok(());
        }
        let channel = client.connection().create_channel().await?;
        barrier(&channel, queue).await?;
        channel.close(200, "closed".into()).await
    }

    async fn connect(&self) -> Option<(Client, Channel)> {
        let SubscriptionSpec { config, queue, .. } = self.spec;
        let client = Client::open(config, &format!("probe of {queue}")).await.ok()?;
        let channel = client.channel(config).await.ok()?;
        Some((client, channel))
    }
}

/// A missing permission, an exclusive queue, or a queue type without consumer priorities.
fn is_unsupported(error: &lapin::Error) -> bool {
    matches!(reply_code(error), Some(code::ACCESS_REFUSED | code::RESOURCE_LOCKED | code::NOT_IMPLEMENTED))
}
