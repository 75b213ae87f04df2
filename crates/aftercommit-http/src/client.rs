//! The HTTP client. It speaks HTTP/1.1, follows no redirect and uses no proxy.

use std::sync::Arc;
use std::time::Duration;

use aftercommit_core::{BoxError, ConfigError};
use bytes::Bytes;
use http::{Extensions, Request, Response, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{self, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tower_service::Service as _;

use crate::connector::{Connector, OpenedAt};
use crate::transport::{self, Transport};

/// Includes the name lookup and the TLS handshake.
const MAX_CONNECT_TIME: Duration = Duration::from_secs(5);

/// The delay before a host's next address is tried as well, as RFC 8305 recommends.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Common servers close an idle connection after 2 to 5 s.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1500);

/// A request that meets that closing fails within a round trip. After a later failure, the server has probably begun its work.
const MAX_CLOSE_TIME: Duration = Duration::from_secs(1);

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
    pub(crate) async fn send(&self, request: Request<Bytes>) -> Result<Response<Vec<u8>>, SendError> {
        let deadline = Instant::now() + self.timeout;
        let response = timeout_at(deadline, self.send_or_resend(&request)).await;
        let (head, mut body) = response.map_err(|_| SendError::TimedOut(self.timeout))??.into_parts();
        let mut start = Vec::new();
        while start.len() < MAX_RESPONSE
            && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
        {
            start.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
        Ok(Response::from_parts(head, start))
    }

    async fn send_or_resend(&self, request: &Request<Bytes>) -> Result<Response<Incoming>, SendError> {
        let began = Instant::now();
        let error = match self.send_pooled(request).await {
            Ok(response) => return Ok(response),
            Err(error) if error.is_connect() => return Err(SendError::Connect(error.into())),
            Err(error) => error,
        };
        let was_idle = opened_at(&error).is_some_and(|opened_at| opened_at < began);
        if !was_idle || began.elapsed() > MAX_CLOSE_TIME {
            return Err(SendError::Lost(error.into()));
        }
        // The pool's other connections may be closing too. If this fails to connect, the first request has still been sent.
        let new_pool = Pool::new(&self.connector);
        new_pool.send(request).await.map_err(|_| SendError::Lost(error.into()))
    }

    fn send_pooled(&self, request: &Request<Bytes>) -> legacy::ResponseFuture {
        let mut pool = self.pool.lock();
        if pool.created_at.elapsed() > MAX_POOL_AGE {
            *pool = Pool::new(&self.connector);
        }
        pool.send(request)
    }
}

fn opened_at(error: &Error) -> Option<Instant> {
    let mut extras = Extensions::new();
    error.connect_info()?.get_extras(&mut extras);
    extras.get().map(|OpenedAt(at)| *at)
}
