use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_rs::Runtime;
use async_rs::traits::Reactor as _;
use futures_io::{AsyncRead, AsyncWrite};
use rustls_connector::RustlsConnector;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::filter::{Captured, Filter};

trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for S {}

/// The size of the read buffer.
const CHUNK: usize = 64 << 10;

/// A TCP or TLS stream that filters incoming frames and can be aborted.
pub(crate) struct Wire {
    socket: Box<dyn Socket>,
    abort: Pin<Box<WaitForCancellationFutureOwned>>,
    filter: Filter,
    chunk: Box<[u8]>,
}

/// Connects to a host, with TLS if `tls` is set.
pub(crate) async fn open(
    (host, port): (&str, u16),
    tls: Option<&RustlsConnector>,
    abort: CancellationToken,
    captured: Arc<Captured>,
) -> io::Result<Wire> {
    let runtime = Runtime::tokio_current();
    let addresses = runtime.to_socket_addrs((host.to_owned(), port));
    let tcp = runtime.tcp_connect(addresses).await?;
    tcp.get_ref().set_nodelay(true)?;
    let socket: Box<dyn Socket> = match tls {
        Some(tls) => Box::new(tls.connect_async(host, tcp).await?),
        None => Box::new(tcp),
    };
    Ok(Wire {
        socket,
        abort: Box::pin(abort.cancelled_owned()),
        filter: Filter::new(captured),
        chunk: vec![0; CHUNK].into_boxed_slice(),
    })
}

impl Wire {
    fn check_aborted(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.abort.as_mut().poll(cx) {
            Poll::Ready(()) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "aborted by the client")),
            Poll::Pending => Ok(()),
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        this.check_aborted(cx)?;
        loop {
            let taken = this.filter.take(buf);
            if taken > 0 || buf.is_empty() {
                return Poll::Ready(Ok(taken));
            }
            match Pin::new(&mut this.socket).poll_read(cx, &mut this.chunk) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok(0)) => return Poll::Ready(Ok(0)),
                Poll::Ready(Ok(read)) => this.filter.feed(&this.chunk[..read])?,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            }
        }
    }
}

impl AsyncWrite for Wire {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_aborted(cx)?;
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx)
    }
}
