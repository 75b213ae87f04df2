//! An HTTP/2 connection to one of several equivalent proxies, and signed calls over it.
//!
//! The proxy limits HTTP/2 pings, so heartbeats detect an unresponsive connection instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use aftercommit_core::driver::chain;
use futures_util::{Stream, stream};
use time::OffsetDateTime;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Streaming};
use tonic_prost::ProstCodec;

use super::proto::{self, code};
use super::signature::sign;
use crate::config::Config;
use crate::error::ClientError;

/// The proxy's own default limit for one gRPC message.
const MAX_RESPONSE: usize = 130 << 20;

/// Reconnects on demand, starting with the address after the one that failed.
#[derive(Debug)]
pub(super) struct Connection {
    config: Arc<Config>,
    tls: Option<ClientTlsConfig>,
    addresses: Vec<String>,
    next: AtomicUsize,
    current: Mutex<Option<Arc<Link>>>,
}

/// An open connection. HTTP/2 pings cannot check it, because the proxy disconnects clients that send them, so a failed
/// or unanswered request marks it as broken.
#[derive(Debug)]
pub(super) struct Link {
    config: Arc<Config>,
    address: String,
    channel: Channel,
    is_broken: AtomicBool,
}

impl Connection {
    pub(super) fn new(config: Arc<Config>, tls: Option<ClientTlsConfig>, addresses: Vec<String>) -> Self {
        Self { config, tls, addresses, next: AtomicUsize::new(0), current: Mutex::new(None) }
    }

    /// Returns the open connection, or tries each address once. Cancel safe.
    pub(super) async fn link(&self) -> Result<Arc<Link>, ClientError> {
        let mut current = self.current.lock().await;
        if let Some(link) = current.as_ref().filter(|link| !link.is_broken.load(Ordering::Relaxed)) {
            return Ok(Arc::clone(link));
        }
        let mut reasons = Vec::new();
        for _ in &self.addresses {
            let address = &self.addresses[self.next.fetch_add(1, Ordering::Relaxed) % self.addresses.len()];
            let limit = self.config.connect_timeout;
            match timeout(limit, self.connect(address)).await {
                Ok(Ok(channel)) => {
                    let (config, address) = (Arc::clone(&self.config), address.clone());
                    let link = Link { config, address, channel, is_broken: AtomicBool::new(false) };
                    return Ok(Arc::clone(current.insert(Arc::new(link))));
                }
                Ok(Err(error)) => reasons.push(chain(&error)),
                Err(_) => reasons.push(format!("connecting timed out after {limit:?}")),
            }
        }
        reasons.dedup();
        Err(ClientError::transport(&self.addresses.join(","), reasons.join("; ")))
    }

    /// Does nothing while a new connection is being opened.
    pub(super) fn discard(&self) {
        if let Ok(mut current) = self.current.try_lock() {
            *current = None;
        }
    }

    async fn connect(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        let Some(tls) = self.tls.clone() else {
            return Endpoint::from_shared(format!("http://{address}"))?.connect().await;
        };
        // An advertised address is a broker's IP address, so its certificate must match the configured name.
        let hosts = &self.config.hosts;
        let named = hosts.iter().find(|known| *known == address).or(hosts.first());
        let tls = tls.domain_name(host(named.map_or(address, String::as_str)));
        Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)?.connect().await
    }

    /// Makes one call. `limit` starts once a connection is open.
    pub(super) async fn unary<Q: prost::Message + 'static, A: prost::Message + Default + 'static>(
        &self,
        method: &str,
        client_id: &str,
        request: Q,
        limit: Duration,
    ) -> Result<(A, Arc<Link>), ClientError> {
        let link = self.link().await?;
        Ok((link.unary(method, client_id, request, limit).await?, link))
    }

    /// Makes a call that is harmless to repeat. If its connection fails, it is repeated on each other address, or once
    /// on the only one.
    pub(super) async fn repeatable<
        Q: prost::Message + Clone + 'static,
        A: prost::Message + Default + 'static,
    >(
        &self,
        method: &str,
        client_id: &str,
        request: Q,
    ) -> Result<(A, Arc<Link>), ClientError> {
        let mut repeats = self.addresses.len().max(2) - 1;
        loop {
            let link = self.link().await?;
            match link.unary(method, client_id, request.clone(), self.config.request_timeout).await {
                Err(ClientError::Transport { .. }) if repeats > 0 => repeats -= 1,
                result => return result.map(|response| (response, link)),
            }
        }
    }
}

impl Link {
    pub(super) async fn unary<Q: prost::Message + 'static, A: prost::Message + Default + 'static>(
        &self,
        method: &str,
        client_id: &str,
        request: Q,
        limit: Duration,
    ) -> Result<A, ClientError> {
        let call = async {
            let mut responses = self.call(method, client_id, stream::iter([request]), Some(limit)).await?;
            let response = self.next(&mut responses).await?.ok_or_else(|| self.incomplete())?;
            // Reading the trailers ends the stream without a reset, which the proxy rate-limits.
            self.next(&mut responses).await?;
            Ok(response)
        };
        self.within(limit, call).await
    }

    /// Starts a call. All kinds of gRPC call are streams on the wire. `deadline` is only sent to the server.
    pub(super) async fn call<Q: prost::Message + 'static, A: prost::Message + Default + 'static>(
        &self,
        method: &str,
        client_id: &str,
        requests: impl Stream<Item = Q> + Send + 'static,
        deadline: Option<Duration>,
    ) -> Result<Streaming<A>, ClientError> {
        let mut request = Request::new(requests);
        for (name, value) in self.metadata(client_id) {
            let value = value.parse().map_err(|_| self.failed(format!("the header {name} is not ASCII")))?;
            request.metadata_mut().insert(name, value);
        }
        if let Some(deadline) = deadline {
            request.set_timeout(deadline);
        }
        let path = format!("/apache.rocketmq.v2.MessagingService/{method}");
        let path = path.parse().map_err(|_| self.failed(format!("{method} is not a method name")))?;
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE);
        grpc.ready().await.map_err(|error| self.failed(chain(&error)))?;
        let response = grpc.streaming(request, path, ProstCodec::default()).await;
        response.map(tonic::Response::into_inner).map_err(|status| self.classify(&status))
    }

    /// Reads the next response of a call. Cancel safe.
    pub(super) async fn next<A>(&self, responses: &mut Streaming<A>) -> Result<Option<A>, ClientError> {
        responses.message().await.map_err(|status| self.classify(&status))
    }

    pub(super) async fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        timeout(limit, call).await.unwrap_or_else(|_| Err(self.failed(format!("timed out after {limit:?}"))))
    }

    fn metadata(&self, client_id: &str) -> Vec<(&'static str, String)> {
        let now = OffsetDateTime::now_utc();
        let ((year, month, day), (hour, minute, second)) = (now.to_calendar_date(), now.to_hms());
        let time = format!("{year:04}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month));
        let mut metadata = vec![
            ("x-mq-client-id", client_id.to_owned()),
            ("x-mq-language", "RUST".to_owned()),
            ("x-mq-protocol", "v2".to_owned()),
        ];
        if let Some((access_key, secret_key)) = &self.config.access_keys {
            let signature = hex::encode_upper(sign(secret_key, time.as_bytes()));
            let fields =
                format!("Credential={access_key}, SignedHeaders=x-mq-date-time, Signature={signature}");
            metadata
                .extend([("authorization", format!("MQv2-HMAC-SHA1 {fields}")), ("x-mq-date-time", time)]);
        }
        metadata
    }

    fn classify(&self, status: &tonic::Status) -> ClientError {
        match (status.code(), std::error::Error::source(status)) {
            (Code::Unauthenticated | Code::PermissionDenied, _) => {
                ClientError::status(&self.address, code::UNAUTHORIZED, status.message())
            }
            (_, Some(source)) => self.failed(chain(source)),
            (code, None) => self.failed(format!("gRPC status {code:?}: {}", status.message().escape_debug())),
        }
    }

    /// Marks the connection as broken.
    pub(super) fn failed(&self, reason: String) -> ClientError {
        self.is_broken.store(true, Ordering::Relaxed);
        ClientError::transport(&self.address, reason)
    }

    pub(super) fn incomplete(&self) -> ClientError {
        ClientError::status(&self.address, code::INTERNAL_ERROR, "the response has no result")
    }

    /// Converts the status in a response.
    pub(super) fn check(&self, status: Option<proto::Status>) -> Result<(), ClientError> {
        match status {
            Some(status) if status.code == code::OK => Ok(()),
            Some(status) => Err(ClientError::status(&self.address, status.code, &status.message)),
            None => Err(self.incomplete()),
        }
    }
}

pub(super) fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}
