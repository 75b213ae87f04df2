use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::runtime;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;

use super::connection;
use super::counts::Open;
use super::listener::Listener;
use super::shared::Shared;
use super::socket::Socket;

#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Cut,
    Refuse,
    Accept,
    Blackhole(bool),
    Latency(Duration),
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) command: Command,
    pub(super) reply: SyncSender<io::Result<()>>,
}

/// Binds the port and serves on a new thread until the command channel closes.
pub(super) fn start(
    port: u16,
    upstream: SocketAddr,
    shared: Arc<Shared>,
    requests: UnboundedReceiver<Request>,
) -> io::Result<(SocketAddr, JoinHandle<()>)> {
    let (started, wait) = mpsc::sync_channel(1);
    let run = move || {
        let outcome = runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .and_then(|runtime| Ok((runtime.block_on(async { Listener::bind(port) })?, runtime)));
        match outcome {
            Err(e) => drop(started.send(Err(e))),
            Ok((listener, runtime)) => {
                drop(started.send(Ok(listener.addr())));
                let engine = Engine { upstream, listener, connections: JoinSet::new(), shared };
                runtime.block_on(engine.run(requests));
            }
        }
    };
    let thread = thread::Builder::new().name("fault-proxy".to_owned()).spawn(run)?;
    let addr = wait.recv().map_err(|_| ended())??;
    Ok((addr, thread))
}

/// Single-threaded, so that a command has affected every connection when it completes.
#[derive(Debug)]
struct Engine {
    upstream: SocketAddr,
    listener: Listener,
    connections: JoinSet<()>,
    shared: Arc<Shared>,
}

impl Engine {
    async fn run(mut self, mut requests: UnboundedReceiver<Request>) {
        loop {
            tokio::select! {
                biased;
                request = requests.recv() => match request {
                    Some(request) => self.execute(request).await,
                    None => return,
                },
                Some(client) = self.listener.next() => self.serve(client),
                Some(_) = self.connections.join_next() => {}
            }
        }
    }

    async fn execute(&mut self, request: Request) {
        let outcome = match request.command {
            Command::Cut => {
                self.cut().await;
                Ok(())
            }
            Command::Refuse => {
                self.serve_waiting().await;
                self.listener.close();
                Ok(())
            }
            Command::Accept => self.listener.open(),
            Command::Blackhole(on) => {
                self.shared.set_blackhole(on);
                Ok(())
            }
            Command::Latency(each_way) => {
                self.shared.set_latency(each_way);
                Ok(())
            }
        };
        // The caller may have stopped waiting.
        let _ = request.reply.send(outcome);
    }

    async fn cut(&mut self) {
        self.serve_waiting().await;
        self.shared.counts.cut(self.shared.counts.now().open);
        self.connections.shutdown().await;
    }

    async fn serve_waiting(&mut self) {
        for client in self.listener.waiting().await {
            self.serve(client);
        }
    }

    fn serve(&mut self, client: TcpStream) {
        let open = Open::new(&self.shared);
        // Wrap before spawning, so that the client is reset even if the task is aborted before its first poll.
        let client = Socket::new(client);
        self.connections.spawn(connection::serve(client, self.upstream, Arc::clone(&self.shared), open));
    }
}

pub(super) fn ended() -> io::Error {
    io::Error::other("the proxy's thread has ended")
}
