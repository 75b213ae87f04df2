use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// One side of a connection. Dropping it without calling [`end`](Self::end) resets the peer, so aborting a task cuts
/// its connection.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) stream: TcpStream,
    orderly: bool,
}

impl Socket {
    pub(super) fn new(stream: TcpStream) -> Self {
        // Affects only speed.
        let _ = stream.set_nodelay(true);
        Self { stream, orderly: false }
    }

    /// Closes without a reset.
    pub(super) fn end(mut self) {
        self.orderly = true;
    }

    /// Shuts down the write half.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        self.stream.shutdown().await
    }

    /// Reads until the peer closes. Closing with unread bytes would send a reset, which can discard data that the peer
    /// has not read yet.
    pub(super) async fn drain(mut self) -> io::Result<()> {
        let mut nowhere = [0; 4096];
        while self.stream.read(&mut nowhere).await? > 0 {}
        self.end();
        Ok(())
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if !self.orderly {
            // If this fails, the peer sees a clean close instead.
            let _ = self.stream.set_zero_linger();
        }
    }
}
