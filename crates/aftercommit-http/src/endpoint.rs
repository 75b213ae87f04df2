//! An endpoint's settings, and the lease handler that posts to it.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit_core::{ConfigError, ConsumerName, Failure, Message};
use aftercommit_inbox::driver::lease::Unreachable;
use aftercommit_inbox::lease::CalleeId;
use aftercommit_inbox::{Handled, InboxStore, Lease, LeaseHandler};
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::client::{Client, SendError};
use crate::event::Event;
use crate::redact::Secrets;
use crate::response::Target;
use crate::signature::{Key, SECRET_PREFIX};
use crate::{batch, request};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_TIMEOUT: Duration = Duration::from_mins(10);

/// The headers that identify the message or frame the request.
const RESERVED: [&str; 4] = ["idempotency-key", "content-length", "transfer-encoding", "connection"];
const RESERVED_PREFIXES: [&str; 3] = ["ce-", "webhook-", "aftercommit-"];

/// See [`Endpoint::decode_with`].
type Decoder = dyn Fn(&[u8], bool) -> Option<Vec<u8>> + Send + Sync;

/// A URL that messages are posted to. It is a [`LeaseHandler`] for any store; the [crate's documentation](crate) has an example.
///
/// Clones share their connections, and their messages share batches. `Display` shows the URL without its secrets.
#[derive(Clone)]
#[non_exhaustive]
pub struct Endpoint {
    uri: Uri,
    name: String,
    headers: HeaderMap,
    keys: Vec<Key>,
    secrets: Secrets,
    client: Client,
    /// Changes with every setting, because a batch has one set of them. `None` if it is [external](Self::external).
    callee: Option<CalleeId>,
    decoder: Option<Arc<Decoder>>,
    has_batch_format: bool,
}

impl Endpoint {
    /// Takes an `http` or `https` URL. Its `user:password@` is sent as basic authentication.
    ///
    /// TLS needs the feature `tls`, which the facade calls `http-tls`. It trusts the system's root certificates, or those that `SSL_CERT_FILE` or `SSL_CERT_DIR` names.
    ///
    /// # Errors
    /// [`ConfigError`] if the URL is invalid, or needs TLS that is not available. It does not quote the URL.
    pub fn new(url: &str) -> Result<Self, ConfigError> {
        let invalid = |cause: &dyn fmt::Display| ConfigError::Invalid {
            what: "the endpoint's URL",
            reason: format!("{cause}; expected one such as http://localhost:3000/orders"),
        };
        let mut url = Url::parse(url).map_err(|error| invalid(&error))?;
        if !["http", "https"].contains(&url.scheme()) {
            return Err(invalid(&"it must begin with http:// or https://"));
        }
        let mut secrets = Secrets::default();
        secrets.add_url(&url);
        let credentials = basic_credentials(&url);
        url.set_fragment(None);
        url.set_username("").and(url.set_password(None)).map_err(|()| invalid(&"it has no host"))?;
        let agent = HeaderValue::from_static(concat!("aftercommit/", env!("CARGO_PKG_VERSION")));
        let endpoint = Self {
            uri: url.as_str().parse().map_err(|error| invalid(&error))?,
            name: url.origin().ascii_serialization() + &secrets.redact(url.path()),
            headers: HeaderMap::from_iter([(USER_AGENT, agent)]),
            keys: Vec::new(),
            secrets,
            client: Client::new(url.scheme() == "https", DEFAULT_TIMEOUT)?,
            callee: Some(CalleeId::unique()),
            decoder: None,
            has_batch_format: false,
        };
        credentials
            .iter()
            .try_fold(endpoint, |endpoint, value| endpoint.header(AUTHORIZATION.as_str(), value))
    }

    /// The limit of one request, from connecting to the end of the response. Keep it below the consumer's
    /// [deadline](aftercommit_inbox::Consumer::deadline). Default: 30 s.
    ///
    /// # Errors
    /// [`ConfigError`] if it is zero, or exceeds 10 minutes.
    pub fn timeout(mut self, timeout: Duration) -> Result<Self, ConfigError> {
        if timeout.is_zero() || timeout > MAX_TIMEOUT {
            let reason = format!("{timeout:?} is out of range; use more than 0, and at most 10 minutes");
            return Err(ConfigError::Invalid { what: "the request timeout", reason });
        }
        self.client = self.client.with_timeout(timeout);
        Ok(self.changed())
    }

    /// Signs each request by the Standard Webhooks specification. To rotate a secret, add both for a while.
    ///
    /// # Errors
    /// [`ConfigError`] unless it is `whsec_` and at least 24 bytes in base64.
    pub fn secret(mut self, secret: &str) -> Result<Self, ConfigError> {
        let secret = secret.trim();
        self.keys.push(Key::parse(secret)?);
        self.secrets.add(secret.trim_start_matches(SECRET_PREFIX).trim_end_matches('='));
        Ok(self.changed())
    }

    /// Sets a header of every request, such as `Authorization`. Its value is treated as a secret.
    ///
    /// # Errors
    /// [`ConfigError`] if the name or the value is invalid, or the header identifies the message.
    pub fn header(mut self, name: &str, value: &str) -> Result<Self, ConfigError> {
        let invalid = |reason: &str| ConfigError::Invalid { what: "the header", reason: reason.to_owned() };
        let name = HeaderName::try_from(name)
            .map_err(|_| invalid("use only letters, digits and hyphens in its name"))?;
        let has_reserved_prefix = RESERVED_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix));
        if has_reserved_prefix || RESERVED.contains(&name.as_str()) {
            return Err(invalid("aftercommit sets it for each message; remove it"));
        }
        let value = value.trim();
        self.secrets.add_header(value);
        let mut value = HeaderValue::try_from(value)
            .map_err(|_| invalid("remove the control characters from its value"))?;
        value.set_sensitive(true);
        self.headers.insert(name, value);
        Ok(self.changed())
    }

    /// States that the application makes an external call, such as a payment, outside the transaction of its inbox record.
    ///
    /// That record cannot exclude a concurrent duplicate then. So every request holds a lease, a redelivery waits for it, and each
    /// message has its own request and connection. Default: a first delivery takes no lease.
    #[must_use]
    pub fn external(self) -> Self {
        Self { callee: None, ..self }
    }

    /// Posts the JSON that `decode` returns in place of a body. Its second argument is whether the request can declare the body
    /// as what it is: something else than JSON, or outside a batch, compressed.
    #[doc(hidden)]
    #[must_use]
    pub fn decode_with(
        self,
        decode: impl Fn(&[u8], bool) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Self {
        Self { decoder: Some(Arc::new(decode)), ..self }.changed()
    }

    /// Whether a single message is sent as a batch of one, also by [`preview`](Self::preview) and [`post`](Self::post).
    #[doc(hidden)]
    #[must_use]
    pub fn batch_format(self, is_enabled: bool) -> Self {
        Self { has_batch_format: is_enabled, ..self }
    }

    /// Whether it is [`external`](Self::external).
    #[doc(hidden)]
    #[must_use]
    pub const fn is_external(&self) -> bool {
        self.callee.is_none()
    }

    fn changed(self) -> Self {
        Self { callee: self.callee.map(|_| CalleeId::unique()), ..self }
    }

    /// Connects, and sends nothing.
    ///
    /// # Errors
    /// An infrastructure [`Failure`] that names the cause.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn check(&self) -> Result<(), Failure> {
        let connected = self.client.connect(self.uri.clone()).await;
        connected.map_err(|error| Failure::infrastructure(self.target().not_connected(&*error)))
    }

    /// Returns the names and values of the headers that a request would have, with the values of [`header`](Self::header) masked.
    #[must_use]
    pub fn preview(&self, message: &Message, consumer: &ConsumerName, id: &str) -> Vec<(String, String)> {
        let show = |(name, value): (&HeaderName, &HeaderValue)| {
            let text = value.to_str().ok().filter(|_| !value.is_sensitive());
            (name.to_string(), text.unwrap_or("***").to_owned())
        };
        let request = self.request_for(Event::new(message, consumer, id));
        request.iter().flat_map(Request::headers).map(show).collect()
    }

    /// Posts a message once, without a lease or a look at the inbox. `consumer` and `id` identify its inbox record.
    ///
    /// # Errors
    /// The [`Failure`] that the response amounts to, by the table in the [crate's documentation](crate).
    ///
    /// # Cancel safety
    /// A dropped request may still take effect.
    pub async fn post(&self, message: &Message, consumer: &ConsumerName, id: &str) -> Result<(), Failure> {
        self.send(self.request_for(Event::new(message, consumer, id))?).await
    }

    async fn send(&self, request: Request<Bytes>) -> Result<(), Failure> {
        let target = self.target();
        match self.client.send(request, !target.is_external).await {
            Ok(response) => target.decide(&response),
            Err(SendError::Lost(error)) => Err(target.lost(&*error)),
            Err(SendError::TimedOut(limit)) => Err(target.timed_out(limit)),
            Err(SendError::Connect(error)) => {
                let endpoint = self.clone();
                Err(Unreachable::failure(target.not_connected(&*error), move || {
                    let endpoint = endpoint.clone();
                    Box::pin(async move { endpoint.check().await })
                }))
            }
        }
    }

    fn target(&self) -> Target<'_> {
        Target { name: &self.name, secrets: &self.secrets, is_external: self.is_external() }
    }

    fn request_for(&self, event: Event<'_>) -> Result<Request<Bytes>, Failure> {
        if self.has_batch_format { self.batch_request([event]) } else { Ok(self.single_request(event)) }
    }

    fn single_request(&self, event: Event<'_>) -> Request<Bytes> {
        let is_opaque = event.encoding.is_some() || event.is_declared_other_than_json();
        let event = self.decoded(event, is_opaque);
        self.signed(request::describe(&event), &event.key(), event.body.unwrap_or_default())
    }

    fn batch_request<'a>(
        &self,
        events: impl IntoIterator<Item = Event<'a>>,
    ) -> Result<Request<Bytes>, Failure> {
        // A server can decompress a request, but not one member of a batch.
        let decoded = |event: Event<'a>| {
            let is_opaque = event.is_declared_other_than_json();
            self.decoded(event, is_opaque)
        };
        let events = Vec::from_iter(events.into_iter().map(decoded));
        let body = batch::body(&events)
            .map_err(|error| Failure::poison("failed to write the batch").with_source(error))?;
        let mut headers = request::trace_context();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(batch::CONTENT_TYPE));
        Ok(self.signed(headers, &batch::key(&events), body.into()))
    }

    fn decoded<'a>(&self, event: Event<'a>, is_opaque: bool) -> Event<'a> {
        let Some((decode, body)) = self.decoder.as_ref().zip(event.body.as_ref()) else { return event };
        match decode(body, is_opaque) {
            Some(json) => event.decoded(json.into()),
            None => event,
        }
    }

    /// Each attempt has its own timestamp and signature.
    fn signed(&self, mut headers: HeaderMap, key: &str, body: Bytes) -> Request<Bytes> {
        let timestamp = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        headers.extend(self.headers.clone());
        headers.insert(CONTENT_LENGTH, body.len().into());
        headers.insert("webhook-timestamp", timestamp.into());
        let signatures = Vec::from_iter(self.keys.iter().map(|secret| secret.sign(key, timestamp, &body)));
        for (name, text) in
            [("webhook-id", key), ("idempotency-key", key), ("webhook-signature", &signatures.join(" "))]
        {
            // Percent-encoded and base64 text is always a valid value.
            if let Some(mut value) = HeaderValue::try_from(text).ok().filter(|value| !value.is_empty()) {
                value.set_sensitive(name == "webhook-signature");
                headers.insert(name, value);
            }
        }
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = headers;
        request
    }
}

fn basic_credentials(url: &Url) -> Option<String> {
    let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
    (pair != ":").then(|| format!("Basic {}", STANDARD.encode(Vec::from_iter(percent_decode_str(&pair)))))
}

#[async_trait]
impl<S: InboxStore> LeaseHandler<S> for Endpoint {
    type Output = ();

    fn callee(&self, _: &Message) -> Option<CalleeId> {
        self.callee
    }

    async fn handle(&self, lease: &Lease) -> Result<(), Failure> {
        self.send(self.request_for(Event::of(lease))?).await
    }

    async fn handle_batch(&self, leases: &[Lease]) -> Result<(), Failure> {
        self.send(self.batch_request(leases.iter().map(Event::of))?).await
    }

    async fn complete(&self, _: &mut S::Connection, (): &(), _: &Message) -> Result<Handled, Failure> {
        Ok(Handled::Applied)
    }

    fn result_without_writes(&self, (): &(), _: &Message) -> Option<Handled> {
        Some(Handled::Applied)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("url", &self.name).finish_non_exhaustive()
    }
}
