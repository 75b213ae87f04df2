//! Proxies that change or answer a client's requests, to imitate a hosted service. Each listens until the test's runtime ends.

use std::io;
use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Handles each connection to `port`, or to a free port for 0. Returns the port.
pub async fn serve<F>(port: u16, handle: impl Fn(TcpStream) -> F + Send + 'static) -> u16
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(handle(client));
        }
    });
    port
}

/// What a proxy does with a request.
#[derive(Debug)]
pub enum Action {
    /// Sends it to the server.
    Forward,
    /// Responds in place of the server.
    Respond(Vec<u8>),
    /// The same, and closes the connection.
    RespondAndClose(Vec<u8>),
}

/// Passes each read from a client to `decide`, which may also change it. Returns the proxy's port.
pub async fn intercept(upstream: u16, decide: impl Fn(&mut [u8]) -> Action + Copy + Send + 'static) -> u16 {
    serve(0, move |mut client| async move {
        let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, upstream)).await?;
        let mut request = vec![0; 1 << 16];
        let mut response = vec![0; 1 << 16];
        loop {
            tokio::select! {
                length = client.read(&mut request) => {
                    let bytes = &mut request[..length?];
                    if bytes.is_empty() {
                        return Ok(());
                    }
                    let action = decide(bytes);
                    match action {
                        Action::Forward => server.write_all(bytes).await?,
                        Action::Respond(own) => client.write_all(&own).await?,
                        Action::RespondAndClose(own) => return client.write_all(&own).await,
                    }
                }
                length = server.read(&mut response) => match &response[..length?] {
                    [] => return Ok(()),
                    bytes => client.write_all(bytes).await?,
                },
            }
        }
    })
    .await
}

/// The position of `text` in a request.
pub fn find(request: &[u8], text: &str) -> Option<usize> {
    request.windows(text.len()).position(|bytes| bytes == text.as_bytes())
}
