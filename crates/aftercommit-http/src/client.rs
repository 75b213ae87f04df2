//! The HTTP client. It speaks HTTP/1.1, follows no redirect and uses no proxy.

use std::time::Duration;

use aftercommit_core::{BoxError, ConfigError};
use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::{Instant, timeout, timeout_at};
use tower_service::Service as _;

use crate::transport::{self, Transport};

/// Includes the name lookup and the TLS handshake.
const MAX_CONNECT_TIME: Duration = Duration::from_secs(5);

/// A request that is sent while the server closes an idle connection fails, and common servers close theirs after 2 to 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1500);

/// A longer response is not read to its end, which closes its connection.
const MAX_RESPONSE: usize = 64 << 10;

/// Why a request has no response.
pub(crate) enum SendError {
    /// Nothing was sent.
    Connect(BoxError),
    Lost(BoxError),
    TimedOut(Duration),
}

/// Clones share their connections.
#[derive(Clone)]
pub(crate) struct Client {
    connector: Connector,
    pool: hyper_util::client::legacy::Client<Connector, Full<Bytes>>,
    timeout: Duration,
}

impl Client {
    pub(crate) fn new(uses_tls: bool, timeout: Duration) -> Result<Self, ConfigError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Ok(Self::with(transport::over(tcp, uses_tls)?, timeout))
    }

    fn with(transport: Transport, timeout: Duration) -> Self {
        // Shorter than the request's, so that a server which accepts no connection is not taken for a slow one.
        let connector = Connector { transport, timeout: MAX_CONNECT_TIME.min(timeout / 2) };
        let pool = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector.clone());
        Self { connector, pool, timeout }
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self::with(self.connector.transport, timeout)
    }

    pub(crate) async fn connect(&self, uri: Uri) -> Result<(), BoxError> {
        self.connector.clone().call(uri).await.map(drop)
    }

    /// Returns the response with the start of its body. The status stands even if the body is incomplete.
    pub(crate) async fn send(&self, request: Request<Bytes>) -> Result<Response<Vec<u8>>, SendError> {
        let deadline = Instant::now() + self.timeout;
        let response = match timeout_at(deadline, self.pool.request(request.map(Full::new))).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) if error.is_connect() => return Err(SendError::Connect(error.into())),
            Ok(Err(error)) => return Err(SendError::Lost(error.into())),
            Err(_) => return Err(SendError::TimedOut(self.timeout)),
        };
        let (head, mut body) = response.into_parts();
        let mut start = Vec::new();
        while start.len() < MAX_RESPONSE
            && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
        {
            start.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
        Ok(Response::from_parts(head, start))
    }
}

/// Limits the whole of connecting. hyper's own timeout covers only the TCP handshake.
#[derive(Clone)]
struct Connector {
    transport: Transport,
    timeout: Duration,
}

impl tower_service::Service<Uri> for Connector {
    type Response = <Transport as tower_service::Service<Uri>>::Response;
    type Error = BoxError;
    type Future = aftercommit_core::BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), BoxError>> {
        self.transport.poll_ready(context).map_err(into_box)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let limit = self.timeout;
        let connecting = self.transport.call(uri);
        Box::pin(async move {
            let connected = timeout(limit, connecting).await;
            connected.map_err(|_| format!("no connection within {limit:?}"))?.map_err(into_box)
        })
    }
}

/// The transport's error is already boxed if it has TLS.
fn into_box(error: impl Into<BoxError>) -> BoxError {
    error.into()
}
