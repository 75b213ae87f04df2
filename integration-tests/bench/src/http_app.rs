//! The application that receives HTTP deliveries, from aftercommit and from the baseline.
//!
//! It has its own thread and runtime, so that its tasks do not wait behind those of the measured side.

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use axum::serve::ListenerExt as _;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use sqlx::postgres::{PgConnectOptions, PgPool, PgPoolOptions};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::{Error, Result};
use crate::plain::sql::{CLAIM, EFFECT};

/// The header with the consumer's name and the message's id, percent-encoded and joined by a colon.
pub(crate) const KEY_HEADER: &str = "webhook-id";

const PATH: &str = "/orders";
const HANDLER_TIME: Duration = Duration::from_millis(50);
const CONNECTIONS: u32 = 16;

/// A running application. Dropping it closes its listener and its connections.
pub(crate) struct HttpApp {
    address: SocketAddr,
    effects: Effects,
    _stop: DropGuard,
}

/// Where a call leaves its effect.
#[derive(Clone)]
enum Effects {
    /// The key of each call.
    Memory(Arc<Mutex<Vec<String>>>),
    /// The claim and one business row, in one transaction.
    Database(PgPool),
}

impl HttpApp {
    /// Listens on a free loopback port. Without a database, the effects are kept in memory.
    pub(crate) async fn start(database: Option<PgConnectOptions>) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        // A socket belongs to the runtime that opens it, so the listener and the pool are opened there.
        let starting = runtime.spawn(Self::listen(database, stop.drop_guard()));
        thread::Builder::new().name("application".to_owned()).spawn(move || runtime.block_on(stopped))?;
        starting.await?
    }

    async fn listen(database: Option<PgConnectOptions>, stop: DropGuard) -> Result<Self> {
        let effects = match database {
            Some(database) => {
                // The minimum opens every connection before the clock starts.
                let pool = PgPoolOptions::new().min_connections(CONNECTIONS).max_connections(CONNECTIONS);
                Effects::Database(pool.connect_with(database).await?)
            }
            None => Effects::Memory(Arc::default()),
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let listener = listener.tap_io(|stream| {
            if let Err(error) = stream.set_nodelay(true) {
                eprintln!("the application failed to set TCP_NODELAY: {error}");
            }
        });
        let router: Router = Router::new().route(PATH, post(handle)).with_state(effects.clone());
        tokio::spawn(axum::serve(listener, router).into_future());
        Ok(Self { address, effects, _stop: stop })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}{PATH}", self.address)
    }

    /// Checks that each message had exactly one effect in memory. The fixture checks those in the database.
    pub(crate) fn verify(&self, messages: u32) -> Result<()> {
        let Effects::Memory(keys) = &self.effects else { return Ok(()) };
        let keys = keys.lock();
        let calls = keys.len();
        let distinct = keys.iter().collect::<HashSet<_>>().len();
        let is_one_call_each = calls == messages as usize && distinct == calls;
        if !is_one_call_each {
            return Err(Error::new(format!(
                "expected one call for each of {messages} messages, found {calls} calls with {distinct} distinct keys"
            )));
        }
        Ok(())
    }
}

async fn handle(State(effects): State<Effects>, headers: HeaderMap, body: Bytes) -> StatusCode {
    tokio::time::sleep(HANDLER_TIME).await;
    match apply(&effects, &headers, &body).await {
        Ok(()) => StatusCode::NO_CONTENT,
        Err(error) => {
            eprintln!("the application failed to handle a call: {error}");
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

async fn apply(effects: &Effects, headers: &HeaderMap, body: &[u8]) -> Result<()> {
    let key = headers.get(KEY_HEADER).ok_or_else(|| Error::new("the request has no key"))?.to_str()?;
    match effects {
        Effects::Memory(keys) => keys.lock().push(key.to_owned()),
        Effects::Database(pool) => claim_and_write(pool, key, body).await?,
    }
    Ok(())
}

async fn claim_and_write(pool: &PgPool, key: &str, body: &[u8]) -> Result<()> {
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
