//! Detects a quorum queue that has lost its leader or its majority. The broker tells its consumers nothing.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::Signal;
use lapin::Channel;
use lapin::options::BasicGetOptions;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::buffer::Line;
use super::session::{Subscribed, barrier};
use crate::client::Link;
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

/// Keeps `signal` true to the queue's state while the session is subscribed. Never returns.
pub(super) async fn watch(wanted: &Subscribed, line: Arc<Line>, signal: &Signal) -> Infallible {
    let mut prober = Prober { wanted, connection: None, probe: Some(wanted.probe) };
    let (mut received, mut failures) = (line.received(), 0);
    loop {
        sleep(PERIOD).await;
        let has_received = std::mem::replace(&mut received, line.received()) != received;
        let is_full = line.unacked().len() >= usize::from(wanted.prefetch);
        match if has_received || is_full { None } else { prober.failure().await } {
            None if std::mem::take(&mut failures) >= FAILURES => {
                info!(queue = %wanted.queue, "the queue is available again");
                signal.set_up();
            }
            None => {}
            Some(reason) => {
                failures += 1;
                if failures == FAILURES {
                    warn!(queue = %wanted.queue, reason, "the queue is unavailable");
                    signal.set_down(format!("queue {} is unavailable: {reason}", wanted.queue));
                }
            }
        }
    }
}

enum Answer {
    Available,
    /// There is a leader, with or without a majority.
    Leader,
    NoLeader,
    /// The probe received a message, which closing its channel requeues.
    Message,
}

/// Has its own connection, which the broker may close in response to a probe.
struct Prober<'a> {
    wanted: &'a Subscribed,
    connection: Option<(Link, Channel)>,
    /// `None` if the queue cannot be probed.
    probe: Option<Probe>,
}

impl Prober<'_> {
    /// Why the queue is unavailable; `None` if there is no evidence of that.
    async fn failure(&mut self) -> Option<String> {
        let (Subscribed { config, queue, .. }, probe) = (self.wanted, self.probe?);
        let (link, channel) = match self.connection.take().filter(|(_, channel)| channel.status().connected())
        {
            Some(open) => open,
            // An unreachable broker is detected by the session's heartbeats.
            None => self.connect().await?,
        };
        let probing = async {
            Ok::<_, lapin::Error>(match probe {
                Probe::Get => match channel.basic_get(queue.clone(), BasicGetOptions::default()).await? {
                    Some(_) => Answer::Message,
                    None => Answer::Available,
                },
                Probe::Subscribe => barrier(&channel, queue).await.map(|()| Answer::Available)?,
                // Without a leader the broker reports no consumers, although we are one.
                Probe::Declare => match declare_passive(&channel, queue).await?.consumer_count() {
                    0 => Answer::NoLeader,
                    _ => Answer::Leader,
                },
            })
        };
        match timeout(PERIOD, probing).await {
            Ok(Ok(Answer::Message)) => {
                link.close(Some(&channel)).await;
                None
            }
            Ok(Ok(answer)) => {
                self.connection = Some((link, channel));
                let reason = match answer {
                    Answer::NoLeader => "it has no leader".to_owned(),
                    Answer::Leader => timeout(PERIOD, lost_majority(config, queue.as_str())).await.ok()??,
                    Answer::Available | Answer::Message => return None,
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

    async fn connect(&self) -> Option<(Link, Channel)> {
        let Subscribed { config, queue, .. } = self.wanted;
        let link = Link::open(config, &format!("probe of {queue}")).await.ok()?;
        let channel = link.channel(config).await.ok()?;
        Some((link, channel))
    }
}

/// A missing permission, an exclusive queue, or a stream.
fn is_unsupported(error: &lapin::Error) -> bool {
    matches!(reply_code(error), Some(code::ACCESS_REFUSED | code::RESOURCE_LOCKED | code::NOT_IMPLEMENTED))
}
