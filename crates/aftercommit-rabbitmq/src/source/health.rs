//! Detects a quorum queue that has lost its leader or its majority. The broker does not notify consumers of this.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Signal;
use lapin::Channel;
use lapin::options::BasicGetOptions;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::buffer::Generation;
use super::session::{SubscriptionSpec, barrier};
use crate::client::Client;
use crate::error::{self, code, reply_code};
use crate::topology::{declare_passive, lost_majority};

/// The time between two probes of an idle queue, and the timeout of each.
const PERIOD: Duration = Duration::from_secs(4);
/// How many probes in a row must fail: a leader election is not an outage.
const FAILURES: u32 = 2;
const ADVICE: &str = "check that a majority of its nodes is running";

/// How an idle queue is probed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Probe {
    /// `basic.get` needs a majority. It returns no message unless a burst fills our prefetch window at that moment; that
    /// message is requeued, possibly out of order.
    Get,
    /// A queue with a single active consumer refuses `basic.get`. A consumer that joins and leaves needs a majority too.
    Subscribe,
    /// A passive declare takes no message, but needs only a leader. The management API, if there is one, shows the majority.
    Declare,
}

/// Keeps `signal` in step with the queue's availability while the session is subscribed.
pub(super) async fn watch(
    spec: &SubscriptionSpec,
    generation: Arc<Generation>,
    signal: &Signal,
) -> Infallible {
    let mut prober = Prober { spec, connection: None, probe: Some(spec.probe) };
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

enum ProbeResult {
    Available,
    /// There is a leader, with or without a majority.
    Leader,
    NoLeader,
    /// The probe received a message, which closing its channel requeues.
    Message,
}

/// Has its own connection, which the broker may close in response to a probe.
struct Prober<'a> {
    spec: &'a SubscriptionSpec,
    connection: Option<(Client, Channel)>,
    /// `None` if the queue cannot be probed.
    probe: Option<Probe>,
}

impl Prober<'_> {
    /// Why the queue is unavailable; `None` if there is no evidence of that.
    async fn failure(&mut self) -> Option<String> {
        let (SubscriptionSpec { config, queue, .. }, probe) = (self.spec, self.probe?);
        let (client, channel) =
            match self.connection.take().filter(|(_, channel)| channel.status().connected()) {
                Some(open) => open,
                // An unreachable broker is detected by the session's heartbeats.
                None => self.connect().await?,
            };
        let probing = async {
            Ok::<_, lapin::Error>(match probe {
                Probe::Get => match channel.basic_get(queue.clone(), BasicGetOptions::default()).await? {
                    Some(_) => ProbeResult::Message,
                    None => ProbeResult::Available,
                },
                Probe::Subscribe => barrier(&channel, queue).await.map(|()| ProbeResult::Available)?,
                // Without a leader the broker reports no consumers, although we are one.
                Probe::Declare => match declare_passive(&channel, queue).await?.consumer_count() {
                    0 => ProbeResult::NoLeader,
                    _ => ProbeResult::Leader,
                },
            })
        };
        match timeout(PERIOD, probing).await {
            Ok(Ok(ProbeResult::Message)) => {
                client.close(Some(&channel)).await;
                None
            }
            Ok(Ok(response)) => {
                self.connection = Some((client, channel));
                let reason = match response {
                    ProbeResult::NoLeader => "it has no leader".to_owned(),
                    ProbeResult::Leader => {
                        timeout(PERIOD, lost_majority(config, queue.as_str())).await.ok()??
                    }
                    ProbeResult::Available | ProbeResult::Message => return None,
                };
                Some(format!("{reason}; {ADVICE}"))
            }
            Ok(Err(error))
                if matches!(probe, Probe::Get) && reply_code(&error) == Some(code::RESOURCE_LOCKED) =>
            {
                self.probe = Some(Probe::Subscribe);
                None
            }
            Ok(Err(error)) if is_unsupported(&error) => {
                debug!(%queue, %error, "the queue cannot be probed");
                self.probe = None;
                None
            }
            Ok(Err(error)) => Some(error::reason(&error)),
            Err(_) => Some(format!("no response within {PERIOD:?}; {ADVICE}")),
        }
    }

    async fn connect(&self) -> Option<(Client, Channel)> {
        let SubscriptionSpec { config, queue, .. } = self.spec;
        let client = Client::open(config, &format!("probe of {queue}")).await.ok()?;
        let channel = client.channel(config).await.ok()?;
        Some((client, channel))
    }
}

/// A missing permission, an exclusive queue, or a stream.
fn is_unsupported(error: &lapin::Error) -> bool {
    matches!(reply_code(error), Some(code::ACCESS_REFUSED | code::RESOURCE_LOCKED | code::NOT_IMPLEMENTED))
}
