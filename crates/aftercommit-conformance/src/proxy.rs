//! A TCP proxy that injects network faults between a client and a real server.
//!
//! ```no_run
//! use std::net::{Ipv4Addr, SocketAddr};
//! use aftercommit_conformance::driver::proxy::{Direction, Pattern};
//! use aftercommit_conformance::proxy::Proxy;
//!
//! # async fn example() -> std::io::Result<()> {
//! let proxy = Proxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, 5432)))?;
//! // Drop PostgreSQL's response to COMMIT (`C`, length, tag): the server commits, but the client cannot tell.
//! let lost = proxy.cut_before(Direction::ToClient, Pattern::bytes(*b"C\0\0\0\x0bCOMMIT\0"));
//! // Connect a client to `proxy.addr()` and commit.
//! lost.fired().await;
//! # Ok(()) }
//! ```
//!
//! The proxy has its own thread and clock, so its controls work from any thread or runtime, even with tokio's time
//! paused. Each control has taken effect when it returns. Encrypted connections can be cut, but patterns cannot match
//! their content.

mod connection;
pub(crate) mod counts;
pub(crate) mod direction;
mod engine;
mod listener;
pub(crate) mod pattern;
mod pump;
mod shared;
mod socket;
#[cfg(test)]
mod tests;
pub(crate) mod trigger;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;

pub(crate) use self::counts::Counts;
pub(crate) use self::direction::Direction;
pub(crate) use self::pattern::Pattern;
pub(crate) use self::trigger::Trigger;

use self::engine::{Command, Request, ended};
use self::shared::Shared;
use self::trigger::{Armed, Condition, Reaction};

/// A running proxy for one server. Dropping it resets its connections and frees its port.
#[derive(Debug)]
pub struct Proxy {
    addr: SocketAddr,
    shared: Arc<Shared>,
    requests: Option<UnboundedSender<Request>>,
    thread: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Listens on a free port of 127.0.0.1 and forwards each connection to `upstream`.
    ///
    /// While `upstream` is unavailable, clients are accepted and then reset.
    ///
    /// # Errors
    /// If binding the port or spawning the thread fails.
    pub fn start(upstream: SocketAddr) -> io::Result<Self> {
        Self::start_on(0, upstream)
    }

    /// Like [`start`](Self::start) with a fixed port, for a server that advertises the proxy's address.
    ///
    /// # Errors
    /// If the port is in use or spawning the thread fails.
    pub fn start_on(port: u16, upstream: SocketAddr) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let (requests, inbox) = tokio::sync::mpsc::unbounded_channel();
        let (addr, thread) = engine::start(port, upstream, Arc::clone(&shared), inbox)?;
        Ok(Self { addr, shared, requests: Some(requests), thread: Some(thread) })
    }

    /// The address for clients to connect to.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Resets all current connections on both sides. New ones are accepted.
    pub fn cut(&self) {
        // Only `accept` can fail.
        let _ = self.request(Command::Cut);
    }

    /// Refuses new connections and keeps existing ones. To simulate an outage, also call [`cut`](Self::cut).
    pub fn refuse(&self) {
        let _ = self.request(Command::Refuse);
    }

    /// Accepts connections again after [`refuse`](Self::refuse), on the same port.
    ///
    /// # Errors
    /// If listening on the port fails.
    pub fn accept(&self) -> io::Result<()> {
        self.request(Command::Accept)
    }

    /// Discards all traffic in both directions and keeps every socket open, even if its peer closes. New connections
    /// are affected too.
    ///
    /// A connection that has lost bytes never forwards again, because a TCP stream cannot have gaps.
    pub fn blackhole(&self) {
        let _ = self.request(Command::Blackhole(true));
    }

    /// Ends [`blackhole`](Self::blackhole) for new connections and for those that lost nothing.
    pub fn end_blackhole(&self) {
        let _ = self.request(Command::Blackhole(false));
    }

    /// Delays subsequent traffic by `each_way` in both directions, with millisecond resolution. Zero turns it off.
    ///
    /// Throughput is not limited until 4 MB are in flight.
    pub fn latency(&self, each_way: Duration) {
        let _ = self.request(Command::Latency(each_way));
    }

    /// Cuts the first connection that carries `n` more bytes in `direction`.
    ///
    /// The receiver gets exactly those bytes and a clean close; the sender is reset. With 0, nothing passes. The
    /// trigger fires once, so later connections are unaffected.
    pub fn cut_after_bytes(&self, direction: Direction, n: u64) -> Trigger {
        self.arm(direction, Condition::Bytes(n), Reaction::Cut)
    }

    /// Cuts the first connection that carries `pattern`, just before the match.
    ///
    /// The receiver gets the preceding bytes and a clean close; the sender is reset. If the match spans several reads,
    /// its beginning may already have been forwarded.
    pub fn cut_before(&self, direction: Direction, pattern: Pattern) -> Trigger {
        self.arm(direction, Condition::Before(pattern), Reaction::Cut)
    }

    /// Cuts the first connection that carries `pattern`, just after the match.
    ///
    /// The receiver gets the match and a clean close; the sender is reset without a response.
    pub fn cut_after(&self, direction: Direction, pattern: Pattern) -> Trigger {
        self.arm(direction, Condition::After(pattern), Reaction::Cut)
    }

    /// Discards all further responses on the first connection that sends `pattern` to the server, until
    /// [`cut`](Self::cut). The server still receives everything.
    pub fn swallow_answers_after(&self, pattern: Pattern) -> Trigger {
        self.arm(Direction::ToServer, Condition::After(pattern), Reaction::SwallowAnswers)
    }

    /// The current counts.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.shared.counts.now()
    }

    /// Waits until the counts satisfy `condition`, and returns them.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn wait_until(&self, condition: impl FnMut(&Counts) -> bool) -> Counts {
        self.shared.counts.wait_until(condition).await
    }

    fn arm(&self, direction: Direction, condition: Condition, reaction: Reaction) -> Trigger {
        let armed = Arc::new(Armed::new(direction, condition, reaction));
        self.shared.triggers.add(Arc::clone(&armed));
        Trigger::new(armed)
    }

    /// Blocks until the proxy's thread responds, which takes microseconds.
    fn request(&self, command: Command) -> io::Result<()> {
        let (reply, response) = mpsc::sync_channel(1);
        let request = Request { command, reply };
        self.requests.as_ref().and_then(|requests| requests.send(request).ok()).ok_or_else(ended)?;
        response.recv().map_err(|_| ended())?
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // The thread has already printed any panic.
            let _ = thread.join();
        }
    }
}
