//! A publisher with hand-encoded frames, for messages that client libraries refuse to send.

use std::io::{Read, Write};
use std::net::TcpStream;

/// One encoded property or header table.
#[derive(Default)]
pub(crate) struct RawMessage {
    pub(crate) routing_key: Vec<u8>,
    pub(crate) headers: Vec<u8>,
    pub(crate) correlation_id: Option<Vec<u8>>,
    pub(crate) message_id: Option<Vec<u8>>,
    pub(crate) event_type: Option<Vec<u8>>,
    pub(crate) body: Vec<u8>,
}

pub(crate) fn short(text: &[u8]) -> Vec<u8> {
    [&[u8::try_from(text.len()).unwrap()], text].concat()
}

pub(crate) fn long(content: &[u8]) -> Vec<u8> {
    [&u32::try_from(content.len()).unwrap().to_be_bytes()[..], content].concat()
}

/// A table entry: its name, and the value with its type tag.
pub(crate) fn entry(name: &[u8], kind: u8, value: &[u8]) -> Vec<u8> {
    [short(name), vec![kind], value.to_vec()].concat()
}

/// Either end of a connection.
pub(crate) struct Peer(pub(crate) TcpStream);

impl Peer {
    pub(crate) fn frame(&mut self, kind: u8, channel: u16, payload: &[u8]) {
        let frame = [&[kind][..], &channel.to_be_bytes(), &long(payload), &[0xce]].concat();
        self.0.write_all(&frame).unwrap();
    }

    pub(crate) fn method(&mut self, channel: u16, class: u16, method: u16, arguments: &[u8]) {
        self.frame(1, channel, &[&class.to_be_bytes()[..], &method.to_be_bytes(), arguments].concat());
    }

    /// The payload of the next frame that is not a heartbeat.
    pub(crate) fn read(&mut self) -> Option<Vec<u8>> {
        loop {
            let mut prefix = [0; 7];
            self.0.read_exact(&mut prefix).ok()?;
            let len = u32::from_be_bytes([prefix[3], prefix[4], prefix[5], prefix[6]]);
            let mut payload = vec![0; usize::try_from(len).unwrap() + 1];
            self.0.read_exact(&mut payload).ok()?;
            payload.pop();
            if prefix[0] != 8 {
                return Some(payload);
            }
        }
    }

    pub(crate) fn expect(&mut self, class: u16, method: u16) {
        assert_eq!(self.read().unwrap()[..4], [class.to_be_bytes(), method.to_be_bytes()].concat());
    }
}

/// A connection with one channel in confirm mode.
pub(crate) struct RawPublisher(Peer);

impl RawPublisher {
    pub(crate) fn connect() -> Self {
        let url = url::Url::parse(&test_servers::services::rabbitmq::url().unwrap()).unwrap();
        let address = (url.host_str().unwrap().to_owned(), url.port().unwrap_or(5672));
        let stream =
            TcpStream::connect(address).expect("RabbitMQ: start it with `cargo xtask services up rabbitmq`");
        stream.set_read_timeout(Some(super::support::TIMEOUT)).unwrap();
        let mut peer = Peer(stream);
        peer.0.write_all(b"AMQP\x00\x00\x09\x01").unwrap();
        peer.expect(10, 10);
        let login = format!("\0{}\0{}", url.username(), url.password().unwrap_or("guest"));
        let start_ok = [long(b""), short(b"PLAIN"), long(login.as_bytes()), short(b"en_US")];
        peer.method(0, 10, 11, &start_ok.concat());
        peer.expect(10, 30);
        // Up to 16 channels, frames of 128 KiB, no heartbeats.
        peer.method(0, 10, 31, &[0, 16, 0, 2, 0, 0, 0, 0]);
        peer.method(0, 10, 40, &[short(b"/"), short(b""), vec![0]].concat());
        peer.expect(10, 41);
        peer.method(1, 20, 10, &short(b""));
        peer.expect(20, 11);
        peer.method(1, 85, 10, &[0]);
        peer.expect(85, 11);
        Self(peer)
    }

    /// Publishes through an exchange and waits for the confirm. `Err` describes the broker's refusal.
    pub(crate) fn publish(&mut self, exchange: &str, message: &RawMessage) -> Result<(), String> {
        let RawMessage { routing_key, headers, correlation_id, message_id, event_type, body } = message;
        let publish = [vec![0, 0], short(exchange.as_bytes()), short(routing_key), vec![0]];
        self.0.method(1, 60, 40, &publish.concat());
        let mut flags = (1 << 13) | (1 << 12);
        let mut properties = [long(headers), vec![2]].concat();
        for (bit, value) in [(10, correlation_id), (7, message_id), (5, event_type)] {
            if let Some(value) = value {
                flags |= 1 << bit;
                properties.extend(short(value));
            }
        }
        let size = u64::try_from(body.len()).unwrap().to_be_bytes();
        let header = [&[0, 60, 0, 0][..], &size, &u16::to_be_bytes(flags), &properties].concat();
        self.0.frame(2, 1, &header);
        if !body.is_empty() {
            self.0.frame(3, 1, body);
        }
        let reply = self.0.read().unwrap();
        match reply[..4] {
            // basic.ack
            [0, 60, 0, 80] => Ok(()),
            _ => Err(format!("{:?}: {}", &reply[..4], String::from_utf8_lossy(&reply[4..]))),
        }
    }
}
