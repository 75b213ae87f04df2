//! The database round trips that a page waits for, counted by a proxy that answers all waiting requests together, in virtual time.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use aftercommit::admin::Admin;
use aftercommit::console::{Access, Console, User};
use aftercommit::sql::PgInbox;
use tokio_util::sync::CancellationToken;

use super::migrated;

const LATENCY: Duration = Duration::from_millis(100);

/// With one byte of status, PostgreSQL's last message of each response.
const READY_FOR_QUERY: &[u8] = b"Z\0\0\0\x05";

const PAGES: [&str; 21] = [
    "overview",
    "pause?consumer=c1",
    "failures",
    "failures?consumer=c1&type=unknown",
    "failures?state=retrying",
    "failure?row=1000000000001",
    "failure-body?row=1000000000001",
    "failure-action?action=replay",
    "search?id=m1",
    "search?id=unknown",
    "search?id=k&by=key&published=true",
    "outbox",
    "outbox?view=pending",
    "outbox?view=scheduled",
    "event?id=m1",
    "event?id=reminder",
    "event-action?action=retry",
    "event-cancel?selected=reminder",
    "doctor",
    "audit",
    "change?id=1",
];

struct Proxy {
    listener: TcpListener,
    server: String,
    /// Each client with its connection to the server.
    links: Vec<(TcpStream, TcpStream)>,
}

/// Lets the other tasks run until they wait for the database. Unlike a sleep, this does not advance the paused clock.
async fn settle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

/// What has arrived on a connection.
fn received(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    stream.set_nonblocking(true).unwrap();
    let _would_block = stream.read_to_end(&mut bytes);
    stream.set_nonblocking(false).unwrap();
    bytes
}

impl Proxy {
    /// Answers the waiting requests, and returns whether there were any.
    async fn round_trip(&mut self) -> bool {
        while let Ok((client, _)) = self.listener.accept() {
            client.set_nodelay(true).unwrap();
            self.links.push((client, TcpStream::connect(&self.server).unwrap()));
        }
        let mut is_busy = false;
        for (client, server) in &mut self.links {
            let (request, mut response, mut buffer) = (received(client), Vec::new(), [0; 8192]);
            if request.is_empty() {
                continue;
            }
            is_busy = true;
            server.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
            server.write_all(&request).unwrap();
            while !response.split_last().is_some_and(|(_, rest)| rest.ends_with(READY_FOR_QUERY)) {
                match server.read(&mut buffer).unwrap() {
                    0 => break,
                    length => response.extend(&buffer[..length]),
                }
            }
            client.write_all(&response).unwrap();
        }
        if is_busy {
            tokio::time::advance(LATENCY).await;
        }
        settle().await;
        is_busy
    }

    /// Counts on a new console, which has no cached result.
    async fn count(&mut self, admin: &Admin, page: &str) -> u32 {
        while self.round_trip().await {}
        let ((access, token), stop) = (Access::random_token(User::new("alice")), CancellationToken::new());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut browser = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        tokio::spawn(Console::new(admin.clone(), access).serve(listener, stop.clone()));
        let _stop = stop.drop_guard();
        let request = format!(
            "GET /{page} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {}\r\n\r\n",
            token.expose()
        );
        browser.write_all(request.as_bytes()).unwrap();
        settle().await;
        let mut count = 0;
        for _ in 0..10_000 {
            let response = String::from_utf8_lossy(&received(&mut browser)).into_owned();
            if !response.is_empty() {
                assert!(
                    response.starts_with("HTTP/1.1 200") && !response.contains("Cannot read"),
                    "{page}: {response}"
                );
                return count;
            }
            count += u32::from(self.round_trip().await);
        }
        panic!("no response for {page}");
    }
}

#[test]
fn page_waits_for_at_most_ten_round_trips_however_many_consumers_there_are() {
    let database = crate::database::Database::new();
    let (job, url) = (migrated(Some(database.url())), database.url());
    job.rows(
        "INSERT INTO outbox_events (event_id, destination, status) VALUES ('m1', 'orders', 'failed'), ('gone', 'orders', 'failed'); \
         INSERT INTO outbox_scheduled (event_id, destination, not_before) VALUES ('reminder', 'orders', '2100-01-01')",
    );
    job.home.run(&["outbox", "discard", "--id", "gone", "--database", &url]).expect(0);
    let (listener, server) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), url.split(['@', '/']).nth(3).unwrap());
    listener.set_nonblocking(true).unwrap();
    let proxied = url.replace(server, &listener.local_addr().unwrap().to_string()) + "?sslmode=disable";
    let mut proxy = Proxy { listener, server: server.to_owned(), links: Vec::new() };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let connecting = runtime.spawn(async move {
        let store = PgInbox::connect(&proxied).await.unwrap();
        let admin = Admin::new(store.clone(), store.outbox()).unwrap();
        admin.inbox().consumers().await.unwrap();
        // Only the first pages after a start have to log in.
        let all = (0..store.pool().options().get_max_connections()).map(|_| store.pool().acquire());
        futures_util::future::try_join_all(all).await.unwrap();
        admin
    });
    let admin = runtime.block_on(async {
        while !connecting.is_finished() {
            proxy.round_trip().await;
        }
        connecting.await.unwrap()
    });
    for consumers in ["1, 1", "2, 40"] {
        job.rows(&format!(
            "INSERT INTO inbox_messages (consumer_name, message_id) SELECT 'c' || c, 'm1' FROM generate_series({consumers}) AS c; \
             INSERT INTO inbox_failures (fingerprint, consumer_name, source, message_id, key_id, state, size, envelope) \
             SELECT c || '-' || m, 'c' || c, 's', 'm' || m, 'k', 'dead', 0, '' FROM generate_series({consumers}) AS c, generate_series(1, 20) AS m"
        ));
        let counts = PAGES.map(|page| (page, runtime.block_on(proxy.count(&admin, page))));
        println!("{counts:?}");
        assert!(
            counts.iter().all(|(_, count)| (1..=10).contains(count)),
            "consumers {consumers}: {counts:?}"
        );
    }
}
