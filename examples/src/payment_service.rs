//! A stand-in for a payment provider, on a local port.

use std::collections::HashMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};

/// Charges once per `Idempotency-Key`, and responds with the charge's id. After every tenth charge it closes the connection
/// instead, so the caller cannot know that it has charged.
#[derive(Clone, Debug)]
pub struct PaymentService {
    url: String,
    state: Arc<Mutex<(Requests, HashMap<String, usize>)>>,
}

/// What the service has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Requests {
    /// Requests that it received.
    pub received: usize,
    /// Charges that it made.
    pub charged: usize,
}

impl PaymentService {
    /// Listens on a free loopback port until the process exits.
    ///
    /// # Errors
    /// When no port can be opened.
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let service =
            Self { url: format!("http://{}/charges", listener.local_addr()?), state: Arc::default() };
        let server = service.clone();
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                if let Err(error) = connection.and_then(|connection| server.serve(&connection)) {
                    eprintln!("payment service: {error}");
                }
            }
        });
        Ok(service)
    }

    /// Where to POST a charge.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// What it has done so far.
    #[must_use]
    pub fn requests(&self) -> Requests {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).0
    }

    fn serve(&self, mut connection: &TcpStream) -> io::Result<()> {
        let mut request = BufReader::new(connection);
        let mut headers = HashMap::new();
        for line in request.by_ref().lines().skip(1) {
            let line = line?;
            let Some((name, value)) = line.split_once(": ") else { break };
            headers.insert(name.to_ascii_lowercase(), value.to_owned());
        }
        let length = headers.get("content-length").and_then(|length| length.parse().ok());
        io::copy(&mut request.take(length.unwrap_or(0)), &mut io::sink())?;
        let key = headers.remove("idempotency-key").ok_or_else(|| io::Error::other("no Idempotency-Key"))?;

        let (requests, charges) = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let next = charges.len() + 1;
        let charge = *charges.entry(key).or_insert(next);
        *requests = Requests { received: requests.received + 1, charged: charges.len() };
        if charge == next && charge.is_multiple_of(10) {
            return Ok(());
        }
        connection
            .write_all(format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\ncharge-{charge}").as_bytes())
    }
}
