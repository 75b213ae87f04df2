//! Startup, health and shutdown, also beside a server.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use aftercommit::outbox::Relay;
use aftercommit::{Broker as _, Consumer, ServiceError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::fixture::{APPLIED, Fixture, eventually, handler, orders, while_running};

async fn get(address: SocketAddr, path: &str) -> String {
    let (mut stream, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Returns the status of `/healthz`, `/readyz` and `/readyz/messaging`.
async fn probe(address: SocketAddr) -> String {
    let mut statuses = Vec::new();
    for path in ["/healthz", "/readyz", "/readyz/messaging"] {
        statuses.push(get(address, path).await.split(' ').nth(1).unwrap().to_owned());
    }
    statuses.join(" ")
}

#[tokio::test]
async fn server_stays_ready_through_broker_outages() {
    let (it, listener) = (Fixture::new().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let service = it.service().consumer(orders("mail"), handler()).relay();
    let (handle, address) = (service.handle(), listener.local_addr().unwrap());
    assert_eq!(handle.not_serving(), ["service: starting"]);
    it.broker.take_down();
    let server =
        axum::serve(listener, service.endpoints().unwrap()).with_graceful_shutdown(handle.stopping());
    let running = tokio::spawn(service.run_with(server));
    eventually(async || handle.not_ready().concat().contains("cannot be reached"), true).await;
    for (id, applied) in [("a1", &["mail a1"][..]), ("a2", &["mail a1", "mail a2"])] {
        it.broker.take_down();
        eventually(async || probe(address).await == "200 200 503", true).await;
        // A consumer that has not started has no heartbeat.
        eventually(async || get(address, "/metrics").await.contains("kind=\"not_ready\""), id == "a2").await;
        it.append(id).await;
        it.broker.bring_up();
        it.wait_for_rows(APPLIED, applied).await;
        eventually(async || probe(address).await == "200 200 200", true).await;
        eventually(async || get(address, "/metrics").await.contains("aftercommit_findings 0\n"), true).await;
    }
    handle.shut_down();
    running.await.unwrap().unwrap();
}

#[tokio::test]
async fn endpoints_have_their_own_address_until_the_shutdown() {
    let (it, taken) = (Fixture::new().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let address = taken.local_addr().unwrap();
    let service = || it.service().relay().listen(address.to_string());
    assert!(matches!(service().run().await, Err(ServiceError::Listen(..))));
    let with_second_address = service().listen("127.0.0.1:0").shutdown_on(async {});
    assert!(matches!(with_second_address.run().await, Err(ServiceError::Listen(..))));
    drop(taken);
    while_running(service(), async { assert_eq!(probe(address).await, "200 200 200") }).await;
    eventually(async || TcpStream::connect(address).await.is_err(), true).await;
}

#[tokio::test]
async fn shutdown_ends_the_wait_for_a_broker() {
    let it = Fixture::new().await;
    let service = it.service().consumer(orders("mail"), handler());
    it.broker.take_down();
    let (handle, running) = (service.handle(), tokio::spawn(service.run()));
    eventually(async || handle.not_ready().concat().contains("cannot be reached"), true).await;
    handle.shut_down();
    running.await.unwrap().unwrap();
    assert!(!handle.started().await);
}

#[tokio::test]
async fn relay_can_be_woken_until_the_server_has_stopped() {
    let it = Fixture::new().await;
    let service = it
        .service()
        .consumer(orders("mail"), handler())
        .relay_with(|relay| relay.poll_every(Duration::from_mins(10)));
    let handle = service.handle();
    let server = async {
        assert!(handle.started().await);
        handle.shut_down();
        eventually(async || handle.consumer_health().unwrap().is_alive(), false).await;
        assert_eq!(
            (handle.not_serving(), handle.not_alive()),
            (vec!["service: shutting down".to_owned()], vec![])
        );
        for (id, statuses) in [("a1", &["published"][..]), ("a2", &["published"; 2])] {
            it.append(id).await;
            handle.wake_relay();
            it.wait_for_rows("SELECT status FROM outbox_events", statuses).await;
        }
        io::Result::Ok(())
    };
    service.run_with(server).await.unwrap();
}

#[tokio::test]
async fn server_that_fails_or_ignores_the_shutdown_is_reported() {
    let it = Fixture::new().await;
    let failed = it.service().relay().run_with(async { Err("no more files") }).await;
    assert!(matches!(failed, Err(ServiceError::Server(_))), "{failed:?}");

    let service = it.service().relay().server_shutdown_timeout(Duration::from_millis(1));
    let handle = service.handle();
    let stuck = service
        .shutdown_on(async move { assert!(handle.started().await) })
        .run_with(pending::<io::Result<()>>())
        .await;
    assert!(matches!(stuck, Err(ServiceError::ServerShutdownTimedOut(_))), "{stuck:?}");
}

#[tokio::test]
async fn signal_during_startup_stops_a_service_a_consumer_and_a_relay() {
    let it = Fixture::new().await;
    it.store.migrate().await.unwrap();
    it.broker.declare(&orders("mail")).await.unwrap();
    // Like a signal, it reaches only the futures that have been polled.
    let sender = Arc::new(Notify::new());
    let signal = |sender: Arc<Notify>| async move { sender.notified().await };
    let [first, second, third] = [(); 3].map(|()| signal(Arc::clone(&sender)));
    let all = async {
        tokio::join!(
            it.service().relay().shutdown_on(first).run(),
            Consumer::new(it.store.clone(), handler()).run(
                Arc::new(it.broker.connect()),
                orders("mail"),
                second
            ),
            Relay::new(it.store.outbox()).run(Arc::new(it.broker.connect()), third),
            async { sender.notify_waiters() },
        )
    };
    let ended = timeout(Duration::from_secs(30), all).await;
    assert!(matches!(ended, Ok((Ok(()), Ok(()), Ok(()), ()))), "{ended:?}");
}
