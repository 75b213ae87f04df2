//! The task that owns the publishing channel.

use std::sync::Arc;

use aftercommit_core::driver::backoff::ReconnectBackoff;
use aftercommit_core::{BrokerError, Signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use super::command::Command;
use super::lane::Lane;
use crate::config::Config;

/// The maximum number of publishes in flight.
const MAX_IN_FLIGHT: usize = 1024;

pub(super) struct Supervisor {
    config: Arc<Config>,
    state: Signal,
    lane: Lane,
}

enum End {
    /// The publisher was dropped.
    Closed,
    Lost(String),
}

impl Supervisor {
    pub(super) async fn open(config: Arc<Config>, state: Signal) -> Result<Self, BrokerError> {
        let lane = Lane::open(&config).await?;
        state.set_up();
        Ok(Self { config, state, lane })
    }

    /// Runs until the publisher is dropped, opening a new lane whenever one is lost.
    pub(super) async fn run(self, mut commands: mpsc::Receiver<Command>) {
        let Self { config, state, mut lane } = self;
        let mut backoff = ReconnectBackoff::default();
        loop {
            let opened = Instant::now();
            let end = serve(&mut lane, &mut commands, &config, &state).await;
            lane.end().await;
            let End::Lost(reason) = end else { return };
            warn!(reason, "publisher lost its channel");
            state.set_down(reason);
            backoff.disconnected(opened.elapsed());
            let Some(next) = reopen(&config, &state, &commands, &mut backoff).await else { return };
            lane = next;
            state.set_up();
            info!("publisher reconnected");
        }
    }
}

async fn reopen(
    config: &Arc<Config>,
    state: &Signal,
    commands: &mpsc::Receiver<Command>,
    backoff: &mut ReconnectBackoff,
) -> Option<Lane> {
    loop {
        sleep(backoff.next_delay()).await;
        if commands.is_closed() && commands.is_empty() {
            return None;
        }
        match Lane::open(config).await {
            Ok(lane) => return Some(lane),
            Err(error) => state.set_down(error.to_string()),
        }
    }
}

/// Handles publishes until the channel closes.
async fn serve(
    lane: &mut Lane,
    commands: &mut mpsc::Receiver<Command>,
    config: &Config,
    state: &Signal,
) -> End {
    let stall_timeout = config.publish_deadline * 3;
    let mut last_progress = Instant::now();
    loop {
        let (blocked, in_flight) = (lane.is_blocked(), lane.in_flight_count());
        if !lane.is_connected() {
            return End::Lost("the channel was closed".to_owned());
        }
        tokio::select! {
            biased;
            step = lane.step(state) => {
                last_progress = Instant::now();
                if let Err(reason) = step {
                    return End::Lost(reason);
                }
            }
            // While the connection is blocked, unsent publishes stay queued, where their deadlines can cancel them.
            command = commands.recv(), if !blocked && in_flight < MAX_IN_FLIGHT => {
                let Some(mut command) = command else { return End::Closed };
                if in_flight == 0 {
                    last_progress = Instant::now();
                }
                if !command.reply.is_closed() {
                    let following = std::mem::take(&mut command.following);
                    lane.take(command);
                    following.into_iter().for_each(|command| lane.take(command));
                }
            }
            // Every caller has timed out, and the broker has confirmed nothing since.
            () = sleep_until(last_progress + stall_timeout), if !blocked && in_flight > 0 => {
                return End::Lost("the broker is unresponsive".to_owned());
            }
        }
    }
}
