//! The application that receives HTTP deliveries, from aftercommit and from the baseline.
//!
//! It has its own thread and runtime, so that its tasks do not wait behind those of the measured side, and so that its CPU
//! time can be subtracted.

mod batch;

use std::net::{Ipv4Addr, SocketAddr};
use std::thread;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use axum::serve::ListenerExt as _;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode_str;
use sqlx::postgres::{PgConnectOptions, PgPool, PgPoolOptions};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::{Error, Result};
use crate::plain::sql::{CLAIM, EFFECT};
use crate::process::ThreadClock;

/// The header with the consumer's name and the message's id, percent-encoded and joined by a colon.
pub(crate) const KEY_HEADER: &str = "webhook-id";

/// The content type of a request with a JSON array of events.
pub(crate) const BATCH_TYPE: &str = "application/cloudevents-batch+json";

const PATH: &str = "/orders";
const CONNECTIONS: u32 = 16;

/// A running application. Dropping it closes its listener and its connections.
pub(crate) struct HttpApp {
    address: SocketAddr,
    clock: ThreadClock,
    _stop: DropGuard,
}

impl HttpApp {
    /// Listens on a free loopback port.
    pub(crate) async fn start(database: PgConnectOptions) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        // A socket belongs to the runtime that opens it, so the listener and the pool are opened there.
        let starting = runtime.spawn(Self::listen(database, stop.drop_guard()));
        thread::Builder::new().name("application".to_owned()).spawn(move || runtime.block_on(stopped))?;
        starting.await?
    }

    /// Runs on the application's thread.
    async fn listen(database: PgConnectOptions, stop: DropGuard) -> Result<Self> {
        // The minimum opens every connection before the clock starts.
        let options = PgPoolOptions::new().min_connections(CONNECTIONS).max_connections(CONNECTIONS);
        // A ping before each call would slow both sides, and so hide part of their difference.
        let pool = options.test_before_acquire(false).connect_with(database).await?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let listener = listener.tap_io(|stream| {
            if let Err(error) = stream.set_nodelay(true) {
                eprintln!("the application failed to set TCP_NODELAY: {error}");
            }
        });
        let router: Router = Router::new().route(PATH, post(handle)).with_state(pool);
        tokio::spawn(axum::serve(listener, router).into_future());
        Ok(Self { address, clock: ThreadClock::current()?, _stop: stop })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}{PATH}", self.address)
    }

    /// The CPU clock of the thread that does all of the application's work.
    pub(crate) fn thread(&self) -> ThreadClock {
        self.clock.clone()
    }
}

async fn handle(State(pool): State<PgPool>, headers: HeaderMap, body: Bytes) -> StatusCode {
    let applied = if is_batch(&headers) {
        batch::apply(&pool, &body).await
    } else {
        apply(&pool, &headers, &body).await
    };
    match applied {
        Ok(()) => StatusCode::NO_CONTENT,
        Err(error) => {
            eprintln!("the application failed to handle a call: {error}");
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

fn is_batch(headers: &HeaderMap) -> bool {
    // A parameter such as `charset` may follow.
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(BATCH_TYPE.as_bytes()))
}

/// The claim and one business row, in one transaction.
async fn apply(pool: &PgPool, headers: &HeaderMap, body: &[u8]) -> Result<()> {
    let key = headers.get(KEY_HEADER).ok_or_else(|| Error::new("the request has no key"))?.to_str()?;
    let (consumer, id) = key.split_once(':').ok_or_else(|| Error::new("the key has no colon"))?;
    let consumer = percent_decode_str(consumer).decode_utf8()?;
    let id = percent_decode_str(id).decode_utf8()?;
    let mut transaction = pool.begin().await?;
    let claim = sqlx::query(CLAIM).bind(&*consumer).bind(&*id).execute(&mut *transaction).await?;
    let is_new = claim.rows_affected() == 1;
    if is_new {
        sqlx::query(EFFECT).bind(&*id).bind(body).execute(&mut *transaction).await?;
    }
    Ok(transaction.commit().await?)
}
