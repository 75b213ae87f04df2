//! An endpoint's settings, and the lease handler that posts to it.

use std::fmt;
use std::time::{Duration, SystemTime};

use aftercommit_core::{ConfigError, ConsumerName, Failure, Message};
use aftercommit_inbox::{Handled, InboxStore, Lease, LeaseHandler};
use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::client::Client;
use crate::redact::Secrets;
use crate::signature::{Key, SECRET_PREFIX};
use crate::{request, response};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_TIMEOUT: Duration = Duration::from_mins(10);

/// The headers that identify the message or frame the request.
const RESERVED: [&str; 4] = ["idempotency-key", "content-length", "transfer-encoding", "connection"];
const RESERVED_PREFIXES: [&str; 3] = ["ce-", "webhook-", "aftercommit-"];

/// A URL that messages are posted to. It is a [`LeaseHandler`] for any store; the [crate's documentation](crate) has an example.
///
/// Clones share their connections. `Display` shows the URL without its secrets.
#[derive(Clone)]
#[non_exhaustive]
pub struct Endpoint {
    uri: Uri,
    name: String,
    headers: HeaderMap,
    keys: Vec<Key>,
    secrets: Secrets,
    client: Client,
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
        Ok(self)
    }

    /// Signs each request by the Standard Webhooks specification. To rotate a secret, add both for a while.
    ///
    /// # Errors
    /// [`ConfigError`] unless it is `whsec_` and at least 24 bytes in base64.
    pub fn secret(mut self, secret: &str) -> Result<Self, ConfigError> {
        let secret = secret.trim();
        self.keys.push(Key::parse(secret)?);
        self.secrets.add(secret.trim_start_matches(SECRET_PREFIX).trim_end_matches('='));
        Ok(self)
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
        Ok(self)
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
        connected.map_err(|error| response::not_connected(&self.name, &*error))
    }

    /// Returns the names and values of the headers that a request would have, with the values of [`header`](Self::header) masked.
    #[must_use]
    pub fn preview(&self, message: &Message, consumer: &ConsumerName, id: &str) -> Vec<(String, String)> {
        let show = |(name, value): (&HeaderName, &HeaderValue)| {
            let text = value.to_str().ok().filter(|_| !value.is_sensitive());
            (name.to_string(), text.unwrap_or("***").to_owned())
        };
        self.request(message, consumer, id).headers().iter().map(show).collect()
    }

    /// Posts a message once, without a lease or a look at the inbox. `consumer` and `id` identify its inbox record.
    ///
    /// # Errors
    /// The [`Failure`] that the response amounts to, by the table in the [crate's documentation](crate).
    ///
    /// # Cancel safety
    /// A dropped request may still take effect.
    pub async fn post(&self, message: &Message, consumer: &ConsumerName, id: &str) -> Result<(), Failure> {
        let result = self.client.send(self.request(message, consumer, id)).await;
        response::decide(result, &self.name, &self.secrets)
    }

    /// Each attempt has its own timestamp and signature.
    fn request(&self, message: &Message, consumer: &ConsumerName, id: &str) -> Request<Bytes> {
        let body = message.body.clone().unwrap_or_default();
        let key = request::key(consumer, id);
        let timestamp = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let mut headers = request::describe(message, consumer, id);
        headers.extend(self.headers.clone());
        headers.insert(CONTENT_LENGTH, body.len().into());
        headers.insert("webhook-timestamp", timestamp.into());
        let signatures = Vec::from_iter(self.keys.iter().map(|secret| secret.sign(&key, timestamp, &body)));
        for (name, text) in
            [("webhook-id", &key), ("idempotency-key", &key), ("webhook-signature", &signatures.join(" "))]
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

    async fn handle(&self, lease: &Lease) -> Result<(), Failure> {
        self.post(lease.message(), lease.consumer(), lease.message_id().as_str()).await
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
