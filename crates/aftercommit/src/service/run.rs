//! Runs a service, and shuts its parts down in order.

use std::convert::Infallible;
use std::future::pending;

use aftercommit_core::driver::{chain, inert};
use aftercommit_core::{BoxError, BoxFuture, Signal};
use aftercommit_inbox::{InboxStore, shutdown_signal};
use futures_util::future::select_all;
use tokio_util::sync::CancellationToken;

use super::start::Started;
use super::{Parts, Service, ServiceError, probe};

impl<S: InboxStore + Clone> Service<S> {
    /// Runs until SIGTERM or SIGINT, and then shuts down gracefully: first the consumers, then the relay.
    ///
    /// # Errors
    /// [`ServiceError`] if a setting, login or topology is refused, a part fails, or the shutdown times out. The other parts are shut
    /// down first, and further errors are logged. An unavailable server is no error; the service waits for it.
    ///
    /// # Cancel safety
    /// Dropping the future begins a graceful shutdown in the background.
    pub async fn run(self) -> Result<(), ServiceError> {
        let stopping = self.parts.handle.stopping();
        self.run_with(async {
            stopping.await;
            Ok::<(), Infallible>(())
        })
        .await
    }

    /// Like [`run`](Self::run), beside the application's server. That starts once the database is migrated, without waiting for the
    /// broker, and stops before the relay. If it ends by itself, the service shuts down.
    ///
    #[cfg_attr(feature = "endpoints", doc = "```no_run")]
    #[cfg_attr(not(feature = "endpoints"), doc = "```ignore")]
    /// # use aftercommit::inbox::InboxStore;
    /// # async fn example<S: InboxStore + Clone>(service: aftercommit::Service<S>, api: axum::Router)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    /// let server = axum::serve(listener, api.merge(service.endpoints()?));
    /// let server = server.with_graceful_shutdown(service.handle().stopping());
    /// service.run_with(server).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`run`](Self::run), and if the server fails or exceeds its [shutdown timeout](Self::server_shutdown_timeout).
    ///
    /// # Cancel safety
    /// Dropping the future drops the server, and begins a graceful shutdown of the rest in the background.
    pub async fn run_with<E: Into<BoxError>>(
        self,
        server: impl IntoFuture<Output = Result<(), E>>,
    ) -> Result<(), ServiceError> {
        let mut parts = self.parts;
        let limit = self.server_shutdown_timeout;
        let stop = parts.handle.stop.clone();
        let _stop = stop.drop_guard_ref();
        let signals = async {
            if self.shutdown_triggers.is_empty() {
                shutdown_signal().await;
            } else {
                select_all(self.shutdown_triggers).await;
            }
            tracing::info!("shutting down; waiting for the work in flight");
            stop.cancel();
            pending().await
        };
        let run = async {
            parts.resolve()?;
            #[cfg(feature = "endpoints")]
            let _endpoints = listen(self.addresses, &parts.handle).await?;
            if let Err(halt) = parts.migrate().await {
                return halt.into_result();
            }
            if stop.is_cancelled() {
                return Ok(());
            }
            let served = CancellationToken::new();
            let overdue = async {
                stop.cancelled().await;
                tokio::time::sleep(limit).await;
            };
            let server = async {
                let _ended = [stop.drop_guard_ref(), served.drop_guard_ref()];
                tokio::select! {
                    biased;
                    result = server => result.map_err(|error| ServiceError::Server(error.into())),
                    () = overdue => Err(ServiceError::ServerShutdownTimedOut(limit)),
                }
            };
            // Boxed, so that the caller's future is small and known to be `Send`.
            let messaging: BoxFuture<'_, _> = Box::pin(parts.run(&served));
            let (messaging, server) = tokio::join!(biased; messaging, server);
            let mut errors = messaging.into_iter().chain([server]).filter_map(Result::err);
            let first = errors.next();
            for error in errors {
                tracing::error!(error = %inert(chain(&error)), "another part of the service also failed");
            }
            first.map_or(Ok(()), Err)
        };
        // The signals come first, because polling them installs their handlers.
        tokio::select! {
            biased;
            never = signals => never,
            result = run => result,
        }
    }
}

impl<S: InboxStore + Clone> Parts<S> {
    /// Returns the results of the startup, the consumers and the relay. The relay stops last, because the others append events.
    async fn run(&self, served: &CancellationToken) -> [Result<(), ServiceError>; 3] {
        let stop = &self.handle.stop;
        let mut started = Started::default();
        let start = self.start(&mut started).await.or_else(|halt| {
            stop.cancel();
            halt.into_result()
        });
        let probe = self.probe(&started);
        let consumed = CancellationToken::new();
        let consumers = async {
            let _consumed = consumed.drop_guard_ref();
            let Some(consumers) = started.consumers else { return Ok(()) };
            let _stop = stop.drop_guard_ref();
            Ok(consumers.until(stop.cancelled()).await?)
        };
        let relay = async {
            let Some(relay) = started.relay else { return Ok(()) };
            let _stop = stop.drop_guard_ref();
            let others = async {
                served.cancelled().await;
                consumed.cancelled().await;
            };
            Ok(relay.until(others).await?)
        };
        let (consumers, relay, _) = tokio::join!(biased; consumers, relay, stop.run_until_cancelled(probe));
        [start, consumers, relay]
    }

    /// An idle consumer may not use the database, and an idle relay does not use the broker. A consumer reports its broker itself.
    fn probe(&self, started: &Started) -> BoxFuture<'_, ()> {
        let watch = |part| {
            let signal = Signal::up(part);
            self.handle.state().signals.push(signal.clone());
            signal
        };
        match started {
            _ if !self.has_probes => Box::pin(async {}),
            Started { consumers: None, relay: Some(relay), broker: Some(broker) } => {
                let signal = watch("broker");
                relay.report_signal(&signal);
                let broker = broker.clone();
                Box::pin(async move { probe::run(signal, || broker.publisher()).await })
            }
            _ => Box::pin(probe::run(watch("database"), || self.store.open())),
        }
    }
}

/// Serves the endpoints until the result is dropped.
#[cfg(feature = "endpoints")]
async fn listen(
    addresses: Vec<String>,
    handle: &super::ServiceHandle,
) -> Result<Vec<impl Send + use<>>, ServiceError> {
    let mut servers = Vec::new();
    for address in addresses {
        let failed = |error| ServiceError::Listen(address.clone(), error);
        let endpoints =
            crate::endpoints::Endpoints::of_service(handle.clone()).map_err(|error| failed(error.into()))?;
        let listener = tokio::net::TcpListener::bind(&address).await.map_err(|error| failed(error.into()))?;
        servers.push(tokio_util::task::AbortOnDropHandle::new(tokio::spawn(endpoints.serve(listener))));
    }
    Ok(servers)
}
