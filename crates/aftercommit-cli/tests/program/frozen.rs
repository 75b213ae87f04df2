//! Interrupts a run while a server is unresponsive.

use std::io::Read as _;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use aftercommit_conformance::proxy::Proxy;
use rustix::process::Signal;

use crate::interrupted::{signal, wait_for_crash};
use crate::role::read_until;
use crate::run::Home;
use crate::servers::Servers;

/// The time allowed to exit after a second Ctrl-C. Without one, a run waits at least ten seconds for a frozen server.
pub(crate) const IMMEDIATE_EXIT: Duration = Duration::from_secs(9);

/// A proxy to `server`, which listens on `port`, or on a free port if that is 0.
pub(crate) fn proxy_to(server: &str, port: u16) -> Proxy {
    Proxy::start_on(port, server.to_socket_addrs().unwrap().find(SocketAddr::is_ipv4).unwrap()).unwrap()
}

/// Splits a URL into `scheme://user@`, `host:port` and the rest.
fn parts(url: &str) -> (&str, &str, &str) {
    let host = url.find('@').unwrap() + 1;
    let end = url[host..].find('/').map_or(url.len(), |at| host + at);
    (&url[..host], &url[host..end], &url[end..])
}

fn proxied(url: &str) -> (Proxy, String) {
    let (before, server, after) = parts(url);
    let proxy = proxy_to(server, 0);
    let url = format!("{before}127.0.0.1:{}{after}", proxy.addr().port());
    (proxy, url)
}

/// Freezes the proxy and interrupts the demo `times` times. Returns its stderr and how long it took to exit.
pub(crate) fn interrupted(
    times: u8,
    broker: &str,
    database: &str,
    resources_exist: &dyn Fn() -> bool,
    proxy: &Proxy,
) -> (String, Duration) {
    let home = Home::new();
    let command = home.command(&["demo", "--broker", broker, "--database", database]);
    let (mut child, mut steps) = wait_for_crash(1, command, resources_exist);
    proxy.blackhole();
    let mut stderr = String::new();
    let mut since = Instant::now();
    signal(&child, Signal::INT);
    read_until(&mut steps, &mut stderr, "interrupted: ");
    if times > 1 {
        let done = AtomicBool::new(false);
        // Signal repeatedly, because signals within a second of the first are ignored.
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) && since.elapsed() < Duration::from_secs(30) {
                    signal(&child, Signal::INT);
                    std::thread::park_timeout(Duration::from_millis(50));
                }
            });
            read_until(&mut steps, &mut stderr, "interrupted again");
            done.store(true, Ordering::Relaxed);
        });
        assert!(since.elapsed() >= Duration::from_secs(1), "too soon: {stderr}");
        since = Instant::now();
    }
    steps.read_to_string(&mut stderr).unwrap();
    let took = since.elapsed();
    assert_eq!(child.wait().unwrap().code(), Some(130), "{stderr}");
    assert!(!stderr.contains("guest"), "{stderr}");
    home.assert_clean();
    (stderr, took)
}

/// Checks that each leftover is listed with its server and a cleanup command.
pub(crate) fn assert_all_listed(stderr: &str, left: &[String], ports: [u16; 2]) {
    let lines: Vec<_> = stderr.lines().filter(|line| line.starts_with("left behind: ")).collect();
    for name in left {
        let named =
            |line: &&&str| line.contains(&format!(" {name} on ")) && line.contains("remove it with: ");
        let line = lines.iter().find(named).unwrap_or_else(|| panic!("{name} is not listed: {stderr}"));
        assert!(ports.iter().any(|port| line.contains(&format!("127.0.0.1:{port}"))), "{line}");
        assert!(line.split("remove it with: ").nth(1).unwrap().contains(name.as_str()), "{line}");
    }
}

pub(crate) fn port(url: &str) -> u16 {
    parts(url).1.split(':').nth(1).unwrap().parse().unwrap()
}

#[test]
fn cleanup_removes_the_schema_and_lists_a_frozen_brokers_leftovers() {
    let servers = Servers::new();
    let ((broker, url), database) = (proxied(&servers.broker()), servers.database());
    let (stderr, _) = interrupted(1, &url, &database, &|| servers.resources().len() >= 3, &broker);
    let left = servers.resources();
    assert!(left.iter().all(|name| name.starts_with("orders.demo.")), "the schema was not removed: {left:?}");
    assert_eq!(left.len(), 3, "queue, dead letters, exchange: {left:?}");
    assert_all_listed(&stderr, &left, [broker.addr().port(), port(&database)]);
}

#[test]
fn cleanup_removes_the_queues_and_lists_a_frozen_databases_schema() {
    let servers = Servers::new();
    let (broker, (database, url)) = (servers.broker(), proxied(&servers.database()));
    let (stderr, _) = interrupted(1, &broker, &url, &|| servers.resources().len() >= 3, &database);
    let left = servers.resources();
    assert_eq!(left.len(), 1, "only the schema should remain: {left:?}");
    assert_all_listed(&stderr, &left, [database.addr().port(), port(&broker)]);
}

#[test]
fn second_ctrl_c_exits_immediately() {
    let servers = Servers::new();
    let ((broker, url), database) = (proxied(&servers.broker()), servers.database());
    let (stderr, took) = interrupted(2, &url, &database, &|| servers.resources().len() >= 3, &broker);
    assert!(took < IMMEDIATE_EXIT, "{took:?}");
    let left = servers.resources();
    assert!(left.len() >= 3, "broker resources should remain: {left:?}");
    assert_all_listed(&stderr, &left, [broker.addr().port(), port(&database)]);
}
