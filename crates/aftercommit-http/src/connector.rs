//! Opens connections within a time limit, and notes when each was opened.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use aftercommit_core::{BoxError, BoxFuture};
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::time::{Instant, timeout};
use tower_service::Service;

use crate::transport::Transport;

/// Limits the whole of connecting. hyper's own timeout covers only the TCP handshake.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) transport: Transport,
    pub(crate) timeout: Duration,
}

/// The pool attaches it to the error of a request on that connection.
#[derive(Clone, Copy)]
pub(crate) struct OpenedAt(pub(crate) Instant);

pub(crate) struct Stream {
    inner: <Transport as Service<Uri>>::Response,
    opened_at: OpenedAt,
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.transport.poll_ready(context).map_err(into_box)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let limit = self.timeout;
        let connecting = self.transport.call(uri);
        Box::pin(async move {
            let connected = timeout(limit, connecting).await;
            let inner =
                connected.map_err(|_| format!("no connection within {limit:?}"))?.map_err(into_box)?;
            Ok(Stream { inner, opened_at: OpenedAt(Instant::now()) })
        })
    }
}

/// The transport's error is already boxed if it has TLS.
fn into_box(error: impl Into<BoxError>) -> BoxError {
    error.into()
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.inner.connected().extra(self.opened_at)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
