use lapin::ErrorKind;

use super::{Advice, of_connection};

pub(super) const DENIED: Advice = Advice::new(
    "check the user, password and permissions (`rabbitmqctl authenticate_user USER`, `rabbitmqctl list_user_permissions \
     USER`; guest can connect only from localhost) and the virtual host (`rabbitmqctl list_vhosts`)",
);
const VIRTUAL_HOST: Advice = Advice::new(
    "check the virtual host at the end of the URL (/ is written %2F): it must exist (`rabbitmqctl add_vhost NAME`) and \
     the user needs permissions in it (`rabbitmqctl set_permissions --vhost NAME USER '.*' '.*' '.*'`)",
);
pub(super) const WRONG_PROTOCOL: Advice = Advice::new(
    "the server did not respond with AMQP; check the URL's host, port and scheme (amqp: is plain text, usually port \
     5672; amqps: is TLS, usually port 5671, and needs a trusted certificate)",
);

pub(super) fn advice(error: &lapin::Error) -> Option<Advice> {
    Some(match error.kind() {
        ErrorKind::ProtocolError(error) => match error.get_id() {
            320 => Advice::BUSY,         // CONNECTION_FORCED
            403 => DENIED,               // ACCESS_REFUSED
            501..=505 => WRONG_PROTOCOL, // FRAME_ERROR to UNEXPECTED_FRAME
            530 => VIRTUAL_HOST,         // NOT_ALLOWED
            _ => return None,
        },
        ErrorKind::IOError(error) => of_connection(error.kind(), WRONG_PROTOCOL),
        ErrorKind::ParsingError(_) | ErrorKind::InvalidProtocolVersion(_) => WRONG_PROTOCOL,
        ErrorKind::MissingHeartbeatError => Advice::TIMED_OUT,
        _ => return None,
    })
}
