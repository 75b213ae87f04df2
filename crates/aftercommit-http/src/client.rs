//! The HTTP client. It speaks HTTP/1.1, follows no redirect and uses no proxy.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, ConfigError};
use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{self, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};
use tower_service::Service as _;

use crate::transport::{self, Transport};

/// Includes the name lookup and the TLS handshake.
const MAX_CONNECT_TIME: Duration = Duration::from_secs(5);

/// The delay before a host's next address is tried as well, as RFC 8305 recommends.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Common servers close an idle connection after 2 to 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1500);

/// A request that meets that closing fails within a round trip. After a later failure, the server has probably begun its work.
const MAX_CLOSE_TIME: Duration = Duration::from_secs(1);

/// A server with a very short timeout can also close a new connection before its request arrives.
const MAX_RESENDS: usize = 2;

/// Connections that are never idle would otherwise keep an address that the host no longer has.
const MAX_POOL_AGE: Duration = Duration::from_mins(1);

/// A longer response is not read to its end, which closes its connection.
const MAX_RESPONSE: usize = 64 << 10;

/// Why a request has no response.
pub(crate) enum SendError {
    /// Nothing was sent.
    Connect(BoxError),
    Lost(BoxError),
    TimedOut(Duration),
}

struct Pool {
    client: legacy::Client<Connector, Full<Bytes>>,
    created_at: Instant,
}

impl Pool {
    fn new(connector: &Connector) -> Self {
        let client = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector.clone());
        Self { client, created_at: Instant::now() }
    }

    fn send(&self, request: &Request<Bytes>) -> legacy::ResponseFuture {
        self.client.request(request.clone().map(Full::new))
    }
}

/// Clones share their connections.
#[derive(Clone)]
pub(crate) struct Client {
    connector: Connector,
    pool: Arc<Mutex<Pool>>,
    timeout: Duration,
}

impl Client {
    pub(crate) fn new(uses_tls: bool, timeout: Duration) -> Result<Self, ConfigError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connection_attempt_delay(Some(NEXT_ADDRESS_DELAY));
        Ok(Self::with(transport::over(tcp, uses_tls)?, timeout))
    }

    fn with(transport: Transport, timeout: Duration) -> Self {
        // Shorter than the request's, so that a server which accepts no connection is not taken for a slow one.
        let connector = Connector { transport, timeout: MAX_CONNECT_TIME.min(timeout / 2) };
        let pool = Arc::new(Mutex::new(Pool::new(&connector)));
        Self { connector, pool, timeout }
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self::with(self.connector.transport, timeout)
    }

    pub(crate) async fn connect(&self, uri: Uri) -> Result<(), BoxError> {
        self.connector.clone().call(uri).await.map(drop)
    }

    /// Returns the response with the start of its body. The status stands even if the body is incomplete.
    ///
    /// A server may close an idle connection just as a request arrives, which looks like any other lost connection. So a request that
    /// `may_be_resent` uses the pool, and is then sent again. Any other has a new connection.
    pub(crate) async fn send(
        &self,
        request: Request<Bytes>,
        may_be_resent: bool,
    ) -> Result<Response<Vec<u8>>, SendError> {
        let deadline = Instant::now() + self.timeout;
        let response = timeout_at(deadline, self.send_or_resend(&request, may_be_resent)).await;
        let (head, mut body) = response.map_err(|_| SendError::TimedOut(self.timeout))??.into_parts();
        let mut start = Vec::new();
        while start.len() < MAX_RESPONSE
            && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
        {
            start.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
        Ok(Response::from_parts(head, start))
    }

    async fn send_or_resend(
        &self,
        request: &Request<Bytes>,
        may_be_resent: bool,
    ) -> Result<Response<Incoming>, SendError> {
        let began = Instant::now();
        let first =
            if may_be_resent { self.send_pooled(request) } else { self.send_on_new_connection(request) };
        let mut error = match first.await {
            Ok(response) => return Ok(response),
            Err(error) if error.is_connect() => return Err(SendError::Connect(error.into())),
            Err(error) => error,
        };
        let resends = if may_be_resent { MAX_RESENDS } else { 0 };
        for _ in 0..resends {
            if is_invalid_response(&error) || began.elapsed() > MAX_CLOSE_TIME {
                break;
            }
            // The pool's other connections may be closing too.
            match self.send_on_new_connection(request).await {
                Ok(response) => return Ok(response),
                // The earlier request has been sent all the same, and may have ended the application.
                Err(later) if later.is_connect() => break,
                Err(later) => error = later,
            }
        }
        Err(SendError::Lost(error.into()))
    }

    fn send_on_new_connection(&self, request: &Request<Bytes>) -> legacy::ResponseFuture {
        Pool::new(&self.connector).send(request)
    }

    fn send_pooled(&self, request: &Request<Bytes>) -> legacy::ResponseFuture {
        let mut pool = self.pool.lock();
        if pool.created_at.elapsed() > MAX_POOL_AGE {
            *pool = Pool::new(&self.connector);
        }
        pool.send(request)
    }
}

fn is_invalid_response(error: &Error) -> bool {
    error.source().and_then(|source| source.downcast_ref()).is_some_and(hyper::Error::is_parse)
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
