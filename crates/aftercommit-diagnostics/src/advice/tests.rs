use aftercommit::core::BoxError;

use super::*;

fn advice(error: impl Into<BoxError>) -> Advice {
    Advice::of(Some(&*error.into()), None)
}

fn unreachable(product: &'static str, source: Option<BoxError>) -> ConnectError {
    let (address, reason) = ("address".to_owned(), "reason".to_owned());
    BrokerError::Unreachable { product, address, reason, source }.into()
}

#[test]
fn timeouts_and_file_errors_do_not_advise_starting_a_server() {
    assert_eq!(advice(unreachable("rabbitmq", None)), Advice::TIMED_OUT);
    assert_eq!(advice(unreachable("sqlqueue", None)), SELF_EXPLANATORY);
    assert_eq!(advice(io::Error::from(ErrorKind::TimedOut)), Advice::TIMED_OUT);
    for kind in [ErrorKind::PermissionDenied, ErrorKind::NotFound, ErrorKind::StorageFull] {
        let found = advice(io::Error::from(kind)).text;
        assert!(!found.contains("running") && !found.contains("RUST_LOG"), "{kind:?}: {found}");
    }
    assert_eq!((Advice::of(None, None), Advice::of(None, Some("x")).text), (UNKNOWN, "x"));
}

#[cfg(feature = "rabbitmq")]
#[test]
fn amqp_error_is_classified_by_its_kind() {
    let lapin = |kind: ErrorKind| lapin::Error::from(io::Error::from(kind));
    assert_eq!(advice(lapin(ErrorKind::ConnectionRefused)), Advice::NOT_LISTENING);
    assert_eq!(advice(lapin(ErrorKind::InvalidData)), rabbitmq::WRONG_PROTOCOL);
    assert_eq!(advice(lapin(ErrorKind::UnexpectedEof)), rabbitmq::WRONG_PROTOCOL);
    assert_eq!(advice(lapin(ErrorKind::Other)), Advice::UNKNOWN_HOST);
    let refused = lapin(ErrorKind::ConnectionRefused);
    assert_eq!(advice(unreachable("rabbitmq", Some(refused.into()))), Advice::NOT_LISTENING);
}

#[cfg(feature = "postgres")]
#[test]
fn sqlx_error_is_classified_by_its_kind() {
    use aftercommit::sql::sqlx::Error::{Io, Protocol, Tls};
    assert_eq!(advice(Io(ErrorKind::ConnectionRefused.into())), Advice::NOT_LISTENING);
    assert_eq!(advice(Protocol("unexpected message".to_owned())), sql::WRONG_PROTOCOL);
    for tls in [Tls("no".into()), Io(ErrorKind::InvalidData.into())] {
        let text = advice(tls).text;
        assert!(text.contains("sslmode") && text.contains("sslrootcert") && !text.contains("amqp"), "{text}");
    }
}

#[cfg(all(feature = "rabbitmq", feature = "kafka", feature = "postgres"))]
#[test]
fn each_server_gets_its_own_port_and_scheme() {
    let reset = || io::Error::from(ErrorKind::ConnectionReset);
    let servers = [
        (advice(lapin::Error::from(reset())), ["5672", "amqps:"]),
        (advice(unreachable("kafka", None)), ["9092", "kafkas:"]),
        (advice(unreachable("pulsar", None)), ["6650", "pulsar+ssl:"]),
        (advice(unreachable("rocketmq", None)), ["8081", "rocketmqs:"]),
        (advice(aftercommit::sql::sqlx::Error::Io(reset())), ["5432", "sslmode"]),
    ];
    for (advice, own) in servers {
        for word in servers.iter().flat_map(|(_, words)| words) {
            assert_eq!(advice.text.contains(word), own.contains(word), "{word} in {advice:?}");
        }
    }
}
