use std::net::{Ipv4Addr, SocketAddr};

use aftercommit_conformance::driver::proxy::Direction;
use aftercommit_conformance::proxy::Proxy;
use rdkafka::mocking::MockCluster;

use super::*;

/// Longer than [`DOWN_FOR`], so that a link that wrongly considers the broker down fails before the response arrives.
const SLOW: Duration = Duration::from_millis(1500);
/// No test waits this long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

fn link(address: impl std::fmt::Display) -> Link {
    let config = Config::new(&format!("kafka://{address}")).unwrap();
    Link::open(&config.with_request_timeout(REQUEST_TIMEOUT).unwrap()).unwrap()
}

#[test]
fn slow_broker_is_awaited_after_it_reset_the_first_connection() {
    let cluster = MockCluster::new(1).unwrap();
    cluster.broker_round_trip_time(1, SLOW).unwrap();
    let proxy = Proxy::start(cluster.bootstrap_servers().parse().unwrap()).unwrap();
    let reset = proxy.cut_after_bytes(Direction::ToServer, 0);
    assert_eq!(link(proxy.addr()).metadata(None).unwrap().brokers().len(), 1);
    assert!(reset.has_fired());
}

#[test]
fn slow_broker_is_awaited_after_it_restarted() {
    let cluster = MockCluster::new(1).unwrap();
    let link = link(cluster.bootstrap_servers());
    link.metadata(None).unwrap();
    cluster.broker_round_trip_time(1, SLOW).unwrap();
    cluster.broker_down(1).unwrap();
    cluster.broker_up(1).unwrap();
    assert_eq!(link.metadata(None).unwrap().brokers().len(), 1);
}

#[test]
fn broker_that_closes_every_connection_is_not_reported_as_a_timeout() {
    let unused = test_servers::ports::reserve().unwrap();
    let proxy = Proxy::start(SocketAddr::from((Ipv4Addr::LOCALHOST, unused.get()))).unwrap();
    match link(proxy.addr()).metadata(None).map(drop) {
        Err(BrokerError::Unreachable { reason, .. }) => assert!(!reason.contains("within"), "{reason}"),
        other => panic!("{other:?}"),
    }
}
