//! A minimal fake broker sends returns and confirms in orders that are legal but rare. lapin attaches a return to
//! whichever confirm it applies next.

use std::io::Read as _;
use std::net::{TcpListener, TcpStream};

use aftercommit_core::{Destination, Message, PublishError};
use aftercommit_rabbitmq::Config;
use futures_util::future::join_all;

use crate::raw::{Peer, long, short};
use crate::support::{TIMEOUT, long_timeouts, send};

const COUNT: u64 = 40;
const UNROUTABLE_KEY: &str = "nowhere";

/// A received publish: its confirm tag, and the frames that a return repeats.
struct Published {
    tag: u64,
    returned: bool,
    header: Vec<u8>,
    body: Vec<u8>,
}

/// The broker's side of the protocol.
impl Peer {
    fn open(stream: TcpStream) -> Self {
        let mut peer = Self(stream);
        peer.0.read_exact(&mut [0; 8]).unwrap();
        peer.method(0, 10, 10, &[&[0, 9][..], &long(b""), &long(b"PLAIN"), &long(b"en_US")].concat());
        peer.expect(10, 11);
        peer.method(0, 10, 30, &[0, 16, 0, 2, 0, 0, 0, 0]);
        peer.expect(10, 31);
        peer.expect(10, 40);
        peer.method(0, 10, 41, &short(b""));
        peer
    }

    fn handle_close(&mut self) {
        while let Some(payload) = self.read() {
            match payload[..4] {
                [0, 20, 0, 40] => self.method(1, 20, 41, &[]),
                [0, 10, 0, 50] => self.method(0, 10, 51, &[]),
                _ => {}
            }
        }
    }

    fn published(&mut self) -> Vec<Published> {
        self.expect(20, 10);
        self.method(1, 20, 11, &long(b""));
        self.expect(85, 10);
        self.method(1, 85, 11, &[]);
        let mut all = Vec::new();
        for tag in 1..=COUNT {
            let method = self.read().unwrap();
            let header = self.read().unwrap();
            let body = self.read().unwrap();
            let returned = method.windows(UNROUTABLE_KEY.len()).any(|part| part == UNROUTABLE_KEY.as_bytes());
            all.push(Published { tag, returned, header, body });
        }
        all
    }

    fn basic_return(&mut self, published: &Published) {
        let arguments =
            [&312_u16.to_be_bytes()[..], &short(b"NO_ROUTE"), &short(b""), &short(UNROUTABLE_KEY.as_bytes())];
        self.method(1, 60, 50, &arguments.concat());
        self.frame(2, 1, &published.header);
        self.frame(3, 1, &published.body);
    }

    fn ack(&mut self, tag: u64, multiple: bool) {
        self.method(1, 60, 80, &[&tag.to_be_bytes()[..], &[u8::from(multiple)]].concat());
    }
}

type Script = fn(&mut Peer, Vec<Published>);

/// Each return precedes its own confirm, which is the only order that the broker guarantees.
const SCRIPTS: [(&str, Script); 4] = [
    ("one confirm for all", |peer, all| {
        all.iter().filter(|published| published.returned).for_each(|published| peer.basic_return(published));
        peer.ack(COUNT, true);
    }),
    ("confirms backwards", |peer, all| {
        all.iter().filter(|published| published.returned).for_each(|published| peer.basic_return(published));
        all.iter().rev().for_each(|published| peer.ack(published.tag, false));
    }),
    ("other confirms between a return and its confirm", |peer, all| {
        let (returned, routed): (Vec<_>, Vec<_>) = all.into_iter().partition(|published| published.returned);
        for pair in returned.iter().zip(&routed) {
            peer.basic_return(pair.0);
            peer.ack(pair.1.tag, false);
            peer.ack(pair.0.tag, false);
        }
        routed.iter().skip(returned.len()).for_each(|published| peer.ack(published.tag, false));
    }),
    ("confirmed in halves", |peer, all| {
        for half in all.chunks(usize::try_from(COUNT / 2).unwrap()) {
            half.iter()
                .rev()
                .filter(|published| published.returned)
                .for_each(|published| peer.basic_return(published));
            peer.ack(half.last().unwrap().tag, true);
        }
    }),
];

#[tokio::test]
async fn results_match_publishes_in_any_order_of_returns_and_confirms() {
    for (name, script) in SCRIPTS {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("amqp://{}", listener.local_addr().unwrap());
        let serving = std::thread::spawn(move || {
            // The first connection only verifies access; the second is the publisher's.
            let accept = || {
                let (stream, _) = listener.accept().unwrap();
                stream.set_read_timeout(Some(TIMEOUT)).unwrap();
                Peer::open(stream)
            };
            let mut first = accept();
            first.expect(10, 50);
            first.method(0, 10, 51, &[]);
            let mut peer = accept();
            let all = peer.published();
            script(&mut peer, all);
            peer.handle_close();
        });
        let broker = aftercommit_rabbitmq::connect(long_timeouts(Config::new(&url).unwrap())).await.unwrap();
        let publisher = broker.publisher().await.unwrap();
        let publishes = (0..COUNT).map(|n| {
            let is_unroutable = n % 3 == 1;
            let to = Destination::new("").with_routing_key(if is_unroutable {
                UNROUTABLE_KEY
            } else {
                "somewhere"
            });
            let publisher = &publisher;
            async move { (n, is_unroutable, send(&**publisher, to, Message::new("alike")).await) }
        });
        for (n, is_unroutable, result) in join_all(publishes).await {
            match result {
                Ok(_) => assert!(!is_unroutable, "{name}: {n} was returned but reported as sent"),
                Err(PublishError::Unroutable { .. }) => {
                    assert!(is_unroutable, "{name}: {n} was routed but reported as unroutable")
                }
                Err(error) => panic!("{name}: {n}: {error}"),
            }
        }
        drop(publisher);
        tokio::task::spawn_blocking(move || serving.join().unwrap()).await.unwrap();
    }
}
