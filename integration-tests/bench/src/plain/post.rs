//! plain-post: each worker posts a message over a reused connection, and acknowledges it on a 2xx. It has no inbox.

use bytes::Bytes;
use http::{Request, Uri};
use http_body_util::Full;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::client::Delivery;
use super::{CONSUMER, Worker};
use crate::error::{Error, Result};
use crate::http_app::KEY_HEADER;

/// The bytes that aftercommit encodes in each part of the key, so that both sides send the same header.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');

/// An HTTP client for one URL. Its clones share their connections.
#[derive(Clone)]
pub(crate) struct Poster {
    client: Client<HttpConnector, Full<Bytes>>,
    uri: Uri,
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
        let request = Request::post(self.uri.clone()).header(KEY_HEADER, key).body(body)?;
        let status = self.client.request(request).await?.status();
        if !status.is_success() {
            return Err(Error::new(format!("the application answered {status}")));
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
}
