//! The part of Pulsar's protocol that these tests need, written from its specification.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Command types. Most equal the field number of their payload.
const CONNECT: u64 = 2;
pub(crate) const CONNECTED: u64 = 3;
const SUBSCRIBE: u64 = 4;
const MESSAGE: u64 = 9;
const ACK: u64 = 10;
const FLOW: u64 = 11;
const SUCCESS: u64 = 13;
pub(crate) const ERROR: u64 = 14;
const PING: u64 = 18;
const PONG: u64 = 19;
const LOOKUP: u64 = 23;
const LOOKUP_RESPONSE: u64 = 24;

const CONSUMER: u64 = 1;

pub(crate) struct Client {
    stream: TcpStream,
    /// Messages received while waiting for another response.
    messages: VecDeque<Vec<u8>>,
}

impl Client {
    pub(crate) fn connect(port: u16) -> Self {
        let (client, kind) = Self::try_connect(port, None);
        assert_eq!(kind, CONNECTED);
        client
    }

    /// The client, and the type of the response.
    pub(crate) fn try_connect(port: u16, token: Option<&str>) -> (Self, u64) {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut client = Self { stream, messages: VecDeque::new() };
        let mut login = text(1, "test");
        login.extend(number(4, 19));
        if let Some(token) = token {
            login.extend([text(5, "token"), text(3, token)].concat());
        }
        client.send(CONNECT, &login);
        let (kind, _) = client.receive();
        (client, kind)
    }

    /// The plaintext and TLS addresses that the broker advertises for the topic.
    pub(crate) fn lookup(&mut self, topic: &str) -> (String, String) {
        self.try_lookup(topic).unwrap()
    }

    /// Like [`Client::lookup`], but returns the broker's error.
    pub(crate) fn try_lookup(&mut self, topic: &str) -> Result<(String, String), String> {
        self.send(LOOKUP, &[text(1, topic), number(2, 1)].concat());
        let response = self.await_kind(LOOKUP_RESPONSE);
        match bytes(&response, 7) {
            Some(refusal) => Err(String::from_utf8_lossy(refusal).into_owned()),
            None => Ok((string(&response, 1), string(&response, 2))),
        }
    }

    /// Creates a consumer on a shared subscription that receives up to `permits` messages.
    pub(crate) fn subscribe(&mut self, topic: &str, subscription: &str, consumer: &str, permits: u64) {
        let request =
            [text(1, topic), text(2, subscription), number(3, 1), number(4, CONSUMER), number(5, 2)];
        self.send(SUBSCRIBE, &[request.concat(), text(6, consumer)].concat());
        self.await_kind(SUCCESS);
        self.send(FLOW, &[number(1, CONSUMER), number(2, permits)].concat());
    }

    /// The id of the next message, in its wire encoding.
    pub(crate) fn message(&mut self) -> Vec<u8> {
        let message = self.messages.pop_front().unwrap_or_else(|| self.await_kind(MESSAGE));
        bytes(&message, 2).expect("missing message id").to_vec()
    }

    /// Acknowledges a message. Acks have no response, so a following lookup confirms that it was read.
    pub(crate) fn ack(&mut self, topic: &str, id: &[u8]) {
        self.send(ACK, &[number(1, CONSUMER), number(2, 0), field(3, id)].concat());
        self.lookup(topic);
    }

    fn send(&mut self, kind: u64, content: &[u8]) {
        let command = [number(1, kind), field(kind, content)].concat();
        let length = u32::try_from(command.len()).unwrap();
        let frame = [&(length + 4).to_be_bytes()[..], &length.to_be_bytes(), &command].concat();
        self.stream.write_all(&frame).unwrap();
    }

    fn await_kind(&mut self, expected: u64) -> Vec<u8> {
        loop {
            match self.receive() {
                (kind, content) if kind == expected => return content,
                (ERROR, content) => panic!("{}", string(&content, 3)),
                (MESSAGE, content) => self.messages.push_back(content),
                (PING, _) => self.send(PONG, &[]),
                _ => {}
            }
        }
    }

    fn receive(&mut self) -> (u64, Vec<u8>) {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).unwrap();
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame).unwrap();
        let size = u32::from_be_bytes(frame[..4].try_into().unwrap()) as usize;
        let command = &frame[4..4 + size];
        let kind = fields(command).into_iter().find(|(name, ..)| *name == 1).unwrap().1;
        (kind, bytes(command, kind).unwrap_or_default().to_vec())
    }
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    while value > 0x7F {
        out.push(u8::try_from(value & 0x7F).unwrap() | 0x80);
        value >>= 7;
    }
    out.push(u8::try_from(value).unwrap());
    out
}

fn number(name: u64, value: u64) -> Vec<u8> {
    [varint(name << 3), varint(value)].concat()
}

fn field(name: u64, content: &[u8]) -> Vec<u8> {
    [varint(name << 3 | 2), varint(content.len() as u64), content.to_vec()].concat()
}

fn text(name: u64, content: &str) -> Vec<u8> {
    field(name, content.as_bytes())
}

/// Decodes protobuf fields as (field number, varint value or length, bytes).
fn fields(mut rest: &[u8]) -> Vec<(u64, u64, &[u8])> {
    let mut found = Vec::new();
    while !rest.is_empty() {
        let tag = take_varint(&mut rest);
        let value = if tag & 7 == 1 { 8 } else { take_varint(&mut rest) };
        let size = if tag & 7 == 0 { 0 } else { usize::try_from(value).unwrap() };
        let (content, after) = rest.split_at(size);
        found.push((tag >> 3, value, content));
        rest = after;
    }
    found
}

fn take_varint(rest: &mut &[u8]) -> u64 {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (first, after) = rest.split_first().expect("truncated varint");
        *rest = after;
        value |= u64::from(first & 0x7F) << shift;
        if first & 0x80 == 0 {
            break;
        }
    }
    value
}

fn bytes(message: &[u8], name: u64) -> Option<&[u8]> {
    fields(message).into_iter().find(|(found, ..)| *found == name).map(|(_, _, content)| content)
}

fn string(message: &[u8], name: u64) -> String {
    String::from_utf8_lossy(bytes(message, name).unwrap_or_default()).into_owned()
}
