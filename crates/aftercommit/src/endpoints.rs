//! HTTP endpoints for Prometheus and for health probes.
//!
//! | Path | Response |
//! |---|---|
//! | `/metrics` | every metric of the process in Prometheus's text format, [`READY`], and the database's [status](Endpoints::watch_status) |
//! | `/healthz` | 200, or 503 with the parts that need a restart of the process |
//! | `/readyz/messaging` | 200, or 503 with the parts that keep it from handling or publishing messages |
//! | `/readyz` | The same, but a [`Service`](crate::Service) causes 503 only if it [should get no requests](ServiceHandle::not_serving) |
//!
//! The routes have no authentication, and a part's reason can quote a message. So a reason is logged, and never part of a response.
//!
//! A service sets them up with [`endpoints`](crate::Service::endpoints) or [`listen`](crate::Service::listen). Without one:
//!
//! ```no_run
//! use aftercommit::admin::status::{Monitor, Side};
//! use aftercommit::endpoints::Endpoints;
//! # use aftercommit::{Broker, Consumer, Subscription, inbox::InboxStore};
//! # async fn example<S: InboxStore>(store: S, consumer: Consumer<S>, broker: std::sync::Arc<dyn Broker>, orders: Subscription)
//! # -> Result<(), Box<dyn std::error::Error>> {
//! // Before the consumer starts, because it registers its metrics then.
//! let endpoints = Endpoints::install()?;
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:9464").await?;
//! tokio::spawn(endpoints.clone().serve(listener));
//!
//! let running = consumer.start(broker, orders).await?;
//! endpoints.watch_consumer(running.health());
//! endpoints.watch_status(Monitor::new(&store, [Side::Inbox]));
//! running.until(aftercommit::shutdown_signal()).await?;
//! # Ok(()) }
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_admin::status::{Monitor, Status};
use aftercommit_core::driver::inert;
use aftercommit_core::{BoxError, Signal};
use aftercommit_inbox::metric;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use futures_util::future::join_all;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpListener;

use crate::ServiceHandle;

/// The name of a gauge that is 1 while `/readyz/messaging` returns 200, and 0 otherwise.
pub const READY: &str = "aftercommit_ready";

const SECONDS_BUCKETS: [f64; 12] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 15.0, 60.0];
const MESSAGES_BUCKETS: [f64; 8] = [1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 500.0];

/// These only start or shut down, which is no cause for a warning.
const LIFECYCLE_PARTS: [&str; 2] = ["process", "service"];

/// The recorder keeps each histogram sample until a scrape or an upkeep.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The endpoints of a process. Clones share what they watch.
///
/// The process is ready once it watches a service, consumer or relay and everything that it watches is ready.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Endpoints {
    metrics: PrometheusHandle,
    watched: Arc<Mutex<Watched>>,
}

#[derive(Debug, Default)]
struct Watched {
    services: Vec<ServiceHandle>,
    consumers: Vec<aftercommit_inbox::Health>,
    relays: Vec<aftercommit_outbox::Health>,
    signals: Vec<Signal>,
    monitors: Vec<Monitor>,
}

/// The error of [`Endpoints::install`].
#[derive(Debug, thiserror::Error)]
#[error(
    "failed to install the metrics recorder; if the application has its own, use Endpoints::with_metrics"
)]
#[non_exhaustive]
pub struct InstallError(#[source] BoxError);

impl Endpoints {
    /// Installs a Prometheus recorder for the whole process, with a thread for its upkeep.
    ///
    /// # Errors
    /// If a recorder is already installed, or the thread cannot be started.
    pub fn install() -> Result<Self, InstallError> {
        let install = || {
            let metrics = PrometheusBuilder::new()
                .set_buckets_for_metric(Matcher::Full(metric::SECONDS.to_owned()), &SECONDS_BUCKETS)?
                .set_buckets_for_metric(Matcher::Full(metric::BATCH.to_owned()), &MESSAGES_BUCKETS)?
                .install_recorder()?;
            let endpoints = Self::with_metrics(metrics.clone());
            std::thread::Builder::new().name("metrics upkeep".to_owned()).spawn(move || {
                loop {
                    std::thread::sleep(UPKEEP_INTERVAL);
                    metrics.run_upkeep();
                }
            })?;
            Ok(endpoints)
        };
        install().map_err(InstallError)
    }

    /// Serves the metrics of a recorder that the application has installed and keeps up.
    #[must_use]
    pub fn with_metrics(metrics: PrometheusHandle) -> Self {
        Self { metrics, watched: Arc::default() }
    }

    /// Installs the recorder only once, because a process can have several services, as its tests do.
    pub(crate) fn of_service(service: ServiceHandle) -> Result<Self, InstallError> {
        static RECORDER: Mutex<Option<PrometheusHandle>> = Mutex::new(None);
        let mut recorder = RECORDER.lock();
        let endpoints = recorder.clone().map(Self::with_metrics).map_or_else(Self::install, Ok)?;
        *recorder = Some(endpoints.metrics.clone());
        endpoints.watch_service(service);
        Ok(endpoints)
    }

    /// Adds a service to the health checks.
    pub fn watch_service(&self, service: ServiceHandle) {
        self.watched().services.push(service);
    }

    /// Adds a consumer to the health checks.
    pub fn watch_consumer(&self, health: aftercommit_inbox::Health) {
        self.watched().consumers.push(health);
    }

    /// Adds a relay to the health checks.
    pub fn watch_relay(&self, health: aftercommit_outbox::Health) {
        self.watched().relays.push(health);
    }

    /// Adds a condition of the application to the readiness check.
    pub fn watch_signal(&self, signal: Signal) {
        self.watched().signals.push(signal);
    }

    /// Adds a database's findings to `/metrics`, which the shipped alert rules need. A watched service adds its own.
    pub fn watch_status(&self, monitor: Monitor) {
        self.watched().monitors.push(monitor);
    }

    /// Returns the routes, to be merged into the application's router.
    pub fn router<S: Clone + Send + Sync + 'static>(&self) -> Router<S> {
        let check = |verdict: &'static str, reasons: fn(&Watched) -> Vec<String>| {
            let check = Arc::new(Check { verdict, failing: Mutex::default() });
            get(move |State(endpoints): State<Self>| async move {
                let reasons = reasons(&endpoints.watched());
                check.respond(&reasons)
            })
        };
        Router::new()
            .route("/metrics", get(async |State(endpoints): State<Self>| endpoints.scrape().await))
            .route("/healthz", check("not alive", Watched::not_alive))
            .route("/readyz", check("not ready", |watched| watched.not_ready(ServiceHandle::not_serving)))
            .route(
                "/readyz/messaging",
                check("not ready", |watched| watched.not_ready(ServiceHandle::not_ready)),
            )
            .with_state(self.clone())
    }

    /// Serves the [router](Self::router) over plain HTTP, without authentication, until the future is dropped.
    ///
    /// # Errors
    /// None at present: after a failed `accept`, axum waits and continues.
    ///
    /// # Cancel safety
    /// Dropping the future closes the listener; open connections finish.
    pub async fn serve(self, listener: TcpListener) -> std::io::Result<()> {
        axum::serve(listener, self.router()).await
    }

    async fn scrape(&self) -> impl IntoResponse + use<> {
        let monitors = self.watched().monitors();
        let mut status = Status::default();
        let each = join_all(monitors.iter().map(Monitor::status)).await;
        status.findings.extend(each.into_iter().flat_map(|it| it.findings));
        // Without a monitor, a count of zero would claim that nothing is wrong.
        let findings = if monitors.is_empty() { String::new() } else { status.gauges() };
        let ready = u8::from(self.watched().not_ready(ServiceHandle::not_ready).is_empty());
        let text = format!("{}{findings}# TYPE {READY} gauge\n{READY} {ready}\n", self.metrics.render());
        ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
    }

    fn watched(&self) -> MutexGuard<'_, Watched> {
        self.watched.lock()
    }
}

impl Watched {
    fn monitors(&self) -> Vec<Monitor> {
        self.services.iter().filter_map(ServiceHandle::monitor).chain(self.monitors.iter().cloned()).collect()
    }

    fn not_ready(&self, of_service: fn(&ServiceHandle) -> Vec<String>) -> Vec<String> {
        let is_starting = self.services.is_empty() && self.consumers.is_empty() && self.relays.is_empty();
        let starting = is_starting.then(|| "process: starting".to_owned());
        let consumers =
            self.consumers.iter().flat_map(aftercommit_inbox::Health::not_ready).map(|it| it.to_string());
        let relays = self.relays.iter().flat_map(aftercommit_outbox::Health::not_ready);
        let signals =
            self.signals.iter().filter_map(|signal| Some(format!("{}: {}", signal.part(), signal.reason()?)));
        let services = self.services.iter().flat_map(of_service);
        starting.into_iter().chain(services).chain(consumers).chain(relays).chain(signals).collect()
    }

    fn not_alive(&self) -> Vec<String> {
        let consumers =
            self.consumers.iter().flat_map(aftercommit_inbox::Health::not_alive).map(|it| it.to_string());
        let relays =
            self.relays.iter().filter(|relay| !relay.is_alive()).map(|_| "relay: stopped".to_owned());
        self.services.iter().flat_map(ServiceHandle::not_alive).chain(consumers).chain(relays).collect()
    }
}

/// One health route.
struct Check {
    verdict: &'static str,
    /// The parts in its last response, so that a probe does not log the same failure each time.
    failing: Mutex<BTreeSet<String>>,
}

impl Check {
    /// Each reason has the form `part: details`, and only the part is a constant.
    fn respond(&self, reasons: &[String]) -> (StatusCode, String) {
        let mut parts = BTreeSet::new();
        let mut failing = self.failing.lock();
        for reason in reasons {
            let part = reason.split_once(": ").map_or("process", |(part, _)| part);
            if !failing.contains(part) && !LIFECYCLE_PARTS.contains(&part) {
                tracing::warn!(reason = %inert(reason), "a health check found the process {}", self.verdict);
            }
            parts.insert(part.to_owned());
        }
        *failing = parts;
        if failing.is_empty() {
            return (StatusCode::OK, "ok\n".to_owned());
        }
        let lines = failing.iter().map(|part| format!("{}: {}\n", inert(part), self.verdict));
        (StatusCode::SERVICE_UNAVAILABLE, lines.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_names_each_failing_part_once_and_no_reason() {
        let check = Check { verdict: "not ready", failing: Mutex::default() };
        let reasons = ["handler: invoice-1: ann@example.org", "database: refused", "handler: invoice-2"];
        let expected = "database: not ready\nhandler: not ready\n".to_owned();
        assert_eq!(check.respond(&reasons.map(str::to_owned)), (StatusCode::SERVICE_UNAVAILABLE, expected));
        assert_eq!(check.respond(&[]), (StatusCode::OK, "ok\n".to_owned()));
    }
}
