//! A Kafka protocol proxy that can drop requests and forge or alter responses.

use std::collections::HashMap;
use std::sync::Arc;

use aftercommit_core::BoxError;
use test_support::kafka::server::Listener;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::support::TestResult;

/// A request's API key and version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) key: u16,
    pub(crate) version: u16,
}

impl Kind {
    pub(crate) const PRODUCE: u16 = 0;
    pub(crate) const METADATA: u16 = 3;
    pub(crate) const OFFSET_FETCH: u16 = 9;

    fn of(request: &[u8]) -> Self {
        let short = |at: usize| u16::from_be_bytes([request[at], request[at + 1]]);
        Self { key: short(0), version: short(2) }
    }
}

/// The correlation id at the start of `frame`.
fn number(frame: &[u8]) -> [u8; 4] {
    frame[..4].try_into().expect("four bytes")
}

/// What the proxy does with a request.
pub(crate) enum Action {
    Forward,
    Discard,
    /// Responds in place of the broker with this frame, excluding its length prefix.
    Respond(Vec<u8>),
}

pub(crate) trait Interceptor: Send + Sync + 'static {
    fn request(&self, kind: Kind, request: &[u8]) -> Action;

    /// Rewrites a response before the client receives it.
    fn response(&self, _: Kind, response: Vec<u8>) -> Vec<u8> {
        response
    }
}

pub(crate) struct KafkaProxy {
    door: Listener,
    /// Closes the existing connections; later ones pass through unaltered.
    pub(crate) cut: CancellationToken,
    accepting: JoinHandle<()>,
}

impl Drop for KafkaProxy {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl KafkaProxy {
    pub(crate) async fn start(door: Listener, hook: Arc<dyn Interceptor>) -> Result<Self, BoxError> {
        let (listener, behind) = (TcpListener::bind(door.advertised_address()).await?, door.bound_address());
        let cut = CancellationToken::new();
        let end = cut.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(behind).await else { continue };
                let (end, hook) = if end.is_cancelled() {
                    (CancellationToken::new(), None)
                } else {
                    (end.clone(), Some(Arc::clone(&hook)))
                };
                tokio::spawn(async move {
                    let connection = Connection { hook, kinds: Mutex::default() };
                    let ((from, back), (responses, to)) = (client.into_split(), server.into_split());
                    let back = Mutex::new(back);
                    // The connection closes when either direction ends.
                    tokio::select! {
                        _ = connection.requests(from, to, &back) => {}
                        _ = connection.responses(responses, &back) => {}
                        () = end.cancelled() => {}
                    }
                });
            }
        });
        Ok(Self { door, cut, accepting })
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.door.advertised_address().to_string()
    }
}

struct Connection {
    hook: Option<Arc<dyn Interceptor>>,
    /// Outstanding requests by correlation id.
    kinds: Mutex<HashMap<[u8; 4], Kind>>,
}

impl Connection {
    async fn requests(
        &self,
        mut from: OwnedReadHalf,
        mut to: OwnedWriteHalf,
        back: &Mutex<OwnedWriteHalf>,
    ) -> TestResult {
        loop {
            let request = read(&mut from).await?;
            let kind = Kind::of(&request);
            match self.hook.as_ref().map_or(Action::Forward, |hook| hook.request(kind, &request)) {
                Action::Discard => {}
                Action::Respond(response) => write(&mut *back.lock().await, &response).await?,
                Action::Forward => {
                    self.kinds.lock().await.insert(number(&request[4..]), kind);
                    write(&mut to, &request).await?;
                }
            }
        }
    }

    async fn responses(&self, mut responses: OwnedReadHalf, back: &Mutex<OwnedWriteHalf>) -> TestResult {
        loop {
            let mut response = read(&mut responses).await?;
            let kind = self.kinds.lock().await.remove(&number(&response));
            if let (Some(hook), Some(kind)) = (&self.hook, kind) {
                response = hook.response(kind, response);
            }
            write(&mut *back.lock().await, &response).await?;
        }
    }
}

async fn read(from: &mut OwnedReadHalf) -> Result<Vec<u8>, BoxError> {
    let mut frame = vec![0; from.read_u32().await?.try_into()?];
    from.read_exact(&mut frame).await?;
    Ok(frame)
}

async fn write(to: &mut OwnedWriteHalf, frame: &[u8]) -> TestResult {
    to.write_u32(frame.len().try_into()?).await?;
    Ok(to.write_all(frame).await?)
}
