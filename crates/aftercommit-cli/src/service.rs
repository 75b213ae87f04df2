//! What `relay` and `consume` share as long-running processes: the endpoints, and waiting for servers at startup.

use std::error::Error;
use std::time::{Duration, Instant};

use aftercommit::admin::status::Monitor;
use aftercommit::core::{Signal, backoff, inert};
#[cfg(feature = "endpoints")]
use aftercommit::endpoints::Endpoints;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::describe;
use tokio_util::sync::CancellationToken;

use crate::args::ServiceArgs;
use crate::output;

const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Service {
    endpoints: Option<Endpoints>,
    began: Instant,
    wait: Duration,
    /// Down while the startup waits for a server.
    startup: Signal,
}

impl Service {
    /// Serves the endpoints, if they are requested. That comes first, so that probes succeed while the process waits.
    pub(crate) async fn start(args: &ServiceArgs) -> Result<Self, CommandError> {
        let endpoints = match &args.listen {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        let startup = Signal::new("startup", "connecting");
        endpoints.iter().for_each(|endpoints| endpoints.watch_signal(startup.clone()));
        Ok(Self { endpoints, began: Instant::now(), wait: args.wait.unwrap_or_default(), startup })
    }

    pub(crate) const fn with_wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    pub(crate) fn watch_consumer(&self, health: aftercommit::Health) {
        if let Some(endpoints) = &self.endpoints {
            endpoints.watch_consumer(health);
        }
    }

    pub(crate) fn set_moving(&self, is_moving: bool) {
        if let Some(endpoints) = &self.endpoints {
            endpoints.set_moving(is_moving);
        }
    }

    pub(crate) fn watch_signal(&self, signal: Signal) {
        if let Some(endpoints) = &self.endpoints {
            endpoints.watch_signal(signal);
        }
    }

    pub(crate) fn watch_status(&self, monitor: Monitor) {
        if let Some(endpoints) = &self.endpoints {
            endpoints.watch_status(monitor);
        }
    }

    pub(crate) fn watch_relay(&self, health: aftercommit::outbox::Health) {
        if let Some(endpoints) = &self.endpoints {
            endpoints.watch_relay(health);
        }
    }

    /// Repeats `start` while a server is unavailable, for as long as `--wait` allows. Returns `None` after a signal.
    pub(crate) async fn retry<T>(
        &self,
        stop: &CancellationToken,
        start: impl AsyncFn() -> Result<T, CommandError>,
    ) -> Result<Option<T>, CommandError> {
        let (began, mut attempts) = (self.began, 0);
        loop {
            let error = match start().await {
                Err(error @ CommandError::Failed { is_unavailable: true, .. })
                    if began.elapsed() < self.wait =>
                {
                    error
                }
                result => return result.inspect(|_| self.startup.set_up()).map(Some),
            };
            output::warn(format!("waiting for a server: {}", inert(&error)));
            self.startup.set_down(error.to_string());
            let delay = backoff::delay(attempts, INITIAL_BACKOFF, MAX_BACKOFF)
                .min(self.wait.saturating_sub(began.elapsed()));
            if stop.run_until_cancelled(tokio::time::sleep(delay)).await.is_none() {
                return Ok(None);
            }
            attempts = attempts.saturating_add(1);
        }
    }

    /// Makes `/readyz` follow a server that an idle process does not use. Never returns.
    pub(crate) async fn probe<T, E: Error + 'static, F: Future<Output = Result<T, E>>>(
        &self,
        signal: Signal,
        connect: impl Fn() -> F,
    ) {
        let Some(endpoints) = &self.endpoints else { return std::future::pending().await };
        endpoints.watch_signal(signal.clone());
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            match tokio::time::timeout(PROBE_TIMEOUT, connect()).await {
                Ok(Ok(_)) => signal.set_up(),
                Ok(Err(error)) => signal.set_down(describe(&error)),
                Err(_) => signal.set_down(format!("no connection within {PROBE_TIMEOUT:?}")),
            }
        }
    }
}

#[cfg(feature = "endpoints")]
async fn listen(address: &str) -> Result<Endpoints, CommandError> {
    const ADVICE: &str = "pass --listen a free port on an address of this machine";
    let failed = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::InvalidInput => CommandError::Usage(format!(
            "invalid --listen {address:?}; expected HOST:PORT, such as 127.0.0.1:9464"
        )),
        _ => CommandError::failed(format!("failed to listen on {address}: {error}"), ADVICE),
    };
    let listener = tokio::net::TcpListener::bind(address).await.map_err(failed)?;
    let endpoints = Endpoints::install().map_err(|error| CommandError::new(error, None))?;
    output::err(format!(
        "serving /metrics, /healthz and /readyz on http://{}",
        listener.local_addr().map_err(failed)?
    ));
    tokio::spawn(endpoints.clone().serve(listener));
    Ok(endpoints)
}

#[cfg(not(feature = "endpoints"))]
async fn listen(_: &str) -> Result<Endpoints, CommandError> {
    Err(CommandError::NotCompiled(vec!["endpoints"]))
}

/// Has no value, so a [`Service`] never has endpoints.
#[cfg(not(feature = "endpoints"))]
struct Endpoints(std::convert::Infallible);

#[cfg(not(feature = "endpoints"))]
impl Endpoints {
    fn watch_consumer(&self, _: aftercommit::Health) {}
    fn watch_relay(&self, _: aftercommit::outbox::Health) {}
    fn set_moving(&self, _: bool) {}
    fn watch_signal(&self, _: Signal) {}
    fn watch_status(&self, _: Monitor) {}
}
