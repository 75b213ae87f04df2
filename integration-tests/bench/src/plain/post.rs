//! plain-post: each worker posts a message or a batch over a reused connection, and acknowledges on a 2xx. It has no inbox.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::try_join_all;
use http::header::CONTENT_TYPE;
use http::{Request, Uri};
use http_body_util::Full;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::client::Delivery;
use super::{CONSUMER, Worker};
use crate::error::{Error, Result};
use crate::http_app::{BATCH_TYPE, KEY_HEADER};

/// The bytes that aftercommit encodes in each part of the key, so that both sides send the same header.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');

/// An HTTP client for one URL. Its clones share their connections.
#[derive(Clone)]
pub(crate) struct Poster {
    client: Client<HttpConnector, Full<Bytes>>,
    uri: Uri,
}

/// A message in CloudEvents' batch format, with the attributes that aftercommit always sends.
#[derive(serde::Serialize)]
struct Event<'a> {
    specversion: &'static str,
    id: &'a str,
    source: &'static str,
    r#type: &'static str,
    datacontenttype: &'static str,
    /// The benchmark's bodies are never JSON, so aftercommit also encodes them.
    data_base64: String,
    inboxconsumer: &'static str,
    inboxid: &'a str,
}

impl Poster {
    pub(crate) fn new(url: &str) -> Result<Self> {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { client, uri: url.parse()? })
    }

    async fn post(&self, id: &str, body: &[u8]) -> Result<()> {
        let key = format!("{}:{}", utf8_percent_encode(CONSUMER, ENCODED), utf8_percent_encode(id, ENCODED));
        let body = Full::new(Bytes::copy_from_slice(body));
        self.send(Request::post(self.uri.clone()).header(KEY_HEADER, key).body(body)?).await
    }

    async fn post_batch(&self, events: Vec<u8>) -> Result<()> {
        let body = Full::new(Bytes::from(events));
        self.send(Request::post(self.uri.clone()).header(CONTENT_TYPE, BATCH_TYPE).body(body)?).await
    }

    async fn send(&self, request: Request<Full<Bytes>>) -> Result<()> {
        let status = self.client.request(request).await?.status();
        if !status.is_success() {
            return Err(Error::new(format!("the application returned {status}")));
        }
        Ok(())
    }
}

impl<D: Delivery> Worker<D> {
    /// One call at a time.
    pub(super) async fn posts(self, poster: Poster) -> Result<()> {
        while let Some(delivery) = self.receive(1).await?.pop() {
            let id = delivery.id()?;
            poster.post(id, delivery.body()).await?;
            delivery.confirm(&self.meter).await?;
        }
        Ok(())
    }

    /// One call at a time with up to `max` messages, then an acknowledgement for each.
    pub(super) async fn batch_posts(self, poster: Poster, max: usize) -> Result<()> {
        loop {
            let deliveries = self.receive(max).await?;
            if deliveries.is_empty() {
                return Ok(());
            }
            poster.post_batch(encode_batch(&deliveries)?).await?;
            try_join_all(deliveries.iter().map(|delivery| delivery.confirm(&self.meter))).await?;
        }
    }
}

fn encode_batch(deliveries: &[impl Delivery]) -> Result<Vec<u8>> {
    let mut events = Vec::with_capacity(deliveries.len());
    for delivery in deliveries {
        let id = delivery.id()?;
        events.push(Event {
            specversion: "1.0",
            id,
            source: CONSUMER,
            r#type: "bench.message",
            datacontenttype: "application/octet-stream",
            data_base64: STANDARD.encode(delivery.body()),
            inboxconsumer: CONSUMER,
            inboxid: id,
        });
    }
    Ok(serde_json::to_vec(&events)?)
}
