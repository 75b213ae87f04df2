//! The statements of idle consumers and relays. Their first minute has the most.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use aftercommit_conformance::driver::store::StoreSandbox as _;
use aftercommit_core::{Broker, Subscription};
use aftercommit_inbox::{Consumer, Retention, Running};
use aftercommit_outbox::Relay;
use aftercommit_sql::pgqueue::{Config, PgQueue};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

use super::shared_sandbox;
use crate::harness::{Recorder, stop};

/// The server ends each statement with `CommandComplete` or `ErrorResponse`.
async fn count_responses(
    mut server: OwnedReadHalf,
    mut client: OwnedWriteHalf,
    count: Arc<AtomicUsize>,
) -> std::io::Result<()> {
    loop {
        let (tag, length) = (server.read_u8().await?, server.read_u32().await?);
        let mut body = vec![0; length as usize - 4];
        server.read_exact(&mut body).await?;
        count.fetch_add(matches!(tag, b'C' | b'E').into(), SeqCst);
        client.write_all(&[&[tag][..], &length.to_be_bytes(), &body].concat()).await?;
    }
}

pub(super) async fn counting_proxy(server: PgConnectOptions, count: Arc<AtomicUsize>) -> PgConnectOptions {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, upstream) =
        (listener.local_addr().unwrap().port(), (server.get_host().to_owned(), server.get_port()));
    tokio::spawn(async move {
        loop {
            let client = listener.accept().await.unwrap().0;
            client.set_nodelay(true).unwrap();
            let (mut from_client, to_client) = client.into_split();
            let (from_server, mut to_server) = TcpStream::connect(&upstream).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
            tokio::spawn(count_responses(from_server, to_client, Arc::clone(&count)));
        }
    });
    server.host("127.0.0.1").port(port).ssl_mode(PgSslMode::Disable)
}

/// Returns the statements of the minute after the warm-up.
async fn count_and_stop(
    count: &AtomicUsize,
    warm_up: Duration,
    consumers: Vec<Running>,
    relay: Option<aftercommit_outbox::Running>,
) -> usize {
    let running = consumers.into_iter().reduce(Running::join).unwrap();
    sleep(warm_up).await;
    count.store(0, SeqCst);
    sleep(Duration::from_mins(1)).await;
    let statements = count.load(SeqCst);
    assert_eq!(running.health().not_ready(), []);
    stop(running).await;
    if let Some(relay) = relay {
        relay.until(async {}).await.unwrap();
    }
    statements
}

async fn statements_per_minute(consumers: usize, sources: usize, has_relay: bool) -> usize {
    let (sandbox, broker, count) = (shared_sandbox().await, crate::sandbox::broker(), Arc::default());
    let server = counting_proxy(sandbox.server(), Arc::clone(&count)).await;
    let store = sandbox.store_at(server, 10, sandbox.options());
    let mut running = Vec::new();
    store.migrate().await.unwrap();
    for name in (0..consumers).map(|number| format!("consumer-{number}")) {
        let subscribe = |source| Subscription::new(name.as_str(), format!("{name}-{source}")).unwrap();
        let subscriptions = Vec::from_iter((0..sources).map(|source| subscribe(source).unordered()));
        for subscription in &subscriptions {
            broker.declare(subscription).await.unwrap();
        }
        let consumer =
            Consumer::new(store.clone(), Recorder::default()).circuit_breaker().retention(Retention::days(7));
        running.push(consumer.start_all(Arc::clone(&broker), subscriptions).await.unwrap());
    }
    let relay = if has_relay { Some(Relay::new(store.outbox()).start(broker).await.unwrap()) } else { None };
    // Excludes the background tasks' startup checks.
    let statements = count_and_stop(&count, Duration::from_secs(2), running, relay).await;
    sandbox.tear_down().await.unwrap();
    statements
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_subscriptions_share_their_statements() {
    let (one, sources, consumers) = tokio::join!(
        statements_per_minute(1, 1, false),
        statements_per_minute(1, 10, false),
        statements_per_minute(10, 1, false)
    );
    let counts = format!("one subscription: {one}; ten sources: {sources}; ten consumers: {consumers}");
    println!("{counts}");
    assert!((60..=400).contains(&one) && sources <= 800 && consumers <= 800, "{counts}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_relay_adds_one_statement_for_each_poll() {
    let (without, with) = tokio::join!(statements_per_minute(4, 1, false), statements_per_minute(4, 1, true));
    let counts = format!("four consumers: {without}; with a relay: {with}");
    println!("{counts}");
    // The lanes share four polls a second. The rest are heartbeats and maintenance.
    assert!((without + 200..=without + 500).contains(&with), "{counts}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_process_with_postgres_as_its_broker_sends_at_most_600_statements_a_minute() {
    let sandbox = shared_sandbox().await;
    let count = Arc::<AtomicUsize>::default();
    let server = counting_proxy(sandbox.server(), Arc::clone(&count)).await;
    let url = format!(
        "postgres://{}@127.0.0.1:{}/{}?sslmode=disable&schema={}",
        server.get_username(),
        server.get_port(),
        server.get_database().unwrap(),
        sandbox.schema()
    );
    let broker: Arc<dyn Broker> = Arc::new(PgQueue::connect(Config::new(&url).unwrap()).await.unwrap());
    let store = sandbox.store_at(server, 10, sandbox.options());
    store.migrate().await.unwrap();
    let mut running = Vec::new();
    for (name, topic) in [("billing", "orders"), ("mail", "users"), ("shipping", "payments")] {
        let subscription = Subscription::topic(name, topic).unwrap().ordered();
        broker.declare(&subscription).await.unwrap();
        let consumer = Consumer::new(store.clone(), Recorder::default()).circuit_breaker();
        running.push(consumer.start_all(Arc::clone(&broker), vec![subscription]).await.unwrap());
    }
    let relay = Relay::new(store.outbox()).start(broker).await.unwrap();
    // A new instance reports its progress more often.
    let statements = count_and_stop(&count, Duration::from_secs(50), running, Some(relay)).await;
    println!("{statements} statements");
    assert!((240..=600).contains(&statements), "{statements}");
    sandbox.tear_down().await.unwrap();
}
