//! Creates dead letters on any broker and runs the `dlq` commands on them.

mod scans;

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aftercommit::core::driver::Diagnostics;
use aftercommit::driver::product_of;
use aftercommit::{Broker, Destination, FailureClass, Message, Outgoing, Subscription, connect};
use tokio::runtime::Runtime;

use crate::run::{Home, Output};

/// The timeout for an expected delivery.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A broker with a consumer, and a second one that receives the same events.
pub(crate) struct Fixture {
    url: String,
    billing: Subscription,
    audit: Subscription,
    events: Destination,
    broker: Arc<dyn Broker>,
    runtime: Runtime,
    pub(crate) home: Home,
}

impl Fixture {
    pub(crate) fn new(url: &str) -> Self {
        Self::in_home(Home::new(), url)
    }

    pub(crate) fn on_sqlqueue() -> Self {
        let home = Home::new();
        let url = home.url("sqlqueue", "orders.db");
        Self::in_home(home, &url)
    }

    /// Declares both subscriptions.
    fn in_home(home: Home, url: &str) -> Self {
        let runtime = Runtime::new().unwrap();
        let name = format!("orders.{}", &uuid::Uuid::new_v4().simple().to_string()[..12]);
        let at_broker = |source: &str| Subscription::new("x", source).unwrap().failures_at_broker();
        let routed = |queue: &str| at_broker(queue).with_binding(format!("{name}.events"), "order");
        let (mut billing, mut audit, events) = if product_of(url).unwrap().routes {
            let events = Destination::new(format!("{name}.events")).with_routing_key("order");
            (routed(&name), routed(&format!("{name}.audit")), events)
        } else {
            let both = at_broker(&name);
            (both.clone(), both, Destination::new(&name))
        };
        let consumer = |name: &str| aftercommit::core::ConsumerName::new(name).unwrap();
        (billing.consumer, audit.consumer) = (consumer("billing"), consumer("audit"));
        let broker = runtime.block_on(async {
            let broker = connect(url)
                .await
                .unwrap_or_else(|error| panic!("{error}; `cargo xtask services up` starts servers"));
            broker.declare(&billing).await.unwrap();
            broker.declare(&audit).await.unwrap();
            broker
        });
        Self { url: url.to_owned(), billing, audit, events, broker, runtime, home }
    }

    /// Dead-letters a message as the consumer would.
    pub(crate) fn dead_letter(&self, message: &Message, class: FailureClass) {
        let mut diagnostics =
            Diagnostics::new(self.billing.consumer.clone(), class, "missing field \"amount\"");
        diagnostics.message_id = message.id.as_deref().map(|id| String::from_utf8_lossy(id).into_owned());
        let now = Some(SystemTime::now().into());
        (diagnostics.first_failed_at, diagnostics.last_failed_at) = (now, now);
        self.publish(diagnostics.dead_letter(message, self.broker.dead_letter(&self.billing)));
    }

    fn publish(&self, message: Outgoing) {
        self.runtime.block_on(async {
            self.broker.publisher().await.unwrap().publish(message).await.unwrap();
        });
    }

    /// Runs a `dlq` command for this consumer.
    pub(crate) fn dlq(&self, line: &str) -> Output {
        Output::of(&mut self.command(line))
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = self.home.command(&["dlq"]);
        command.args(line.split_whitespace());
        command.args(["--broker", &self.url, "--source", &self.billing.source, "--consumer", "billing"]);
        command
    }

    /// The ids that the program lists.
    pub(crate) fn listed(&self, options: &str) -> BTreeSet<String> {
        let listed = self.dlq(&format!("list --json {options}")).expect(0).json();
        let items = listed.at("/letters").as_array().unwrap().clone();
        items.iter().map(|item| item["messageId"].as_str().unwrap_or("-").to_owned()).collect()
    }

    /// Receives messages without acknowledging them.
    fn received(
        &self,
        subscription: &Subscription,
        is_last: impl Fn(&[Arc<Message>]) -> bool,
    ) -> Vec<Arc<Message>> {
        self.runtime.block_on(async {
            let mut source = self.broker.source(subscription).await.unwrap();
            let mut messages = Vec::new();
            while !is_last(&messages) {
                let batch = tokio::time::timeout(TIMEOUT, source.recv(100)).await;
                let batch = batch.unwrap_or_else(|_| {
                    panic!("timed out with health {:?}; received {messages:?}", source.health())
                });
                messages.extend(batch.unwrap().into_iter().map(|delivery| Arc::clone(&delivery.message)));
            }
            source.close().await.unwrap();
            messages
        })
    }
}

fn id(message: &Message) -> &[u8] {
    message.id.as_deref().unwrap_or_default()
}

/// Lists, shows, replays and discards dead letters. The replay must reach only their own consumer.
pub(crate) fn scenario(fixture: &Fixture) {
    let body = b"{\"order\":\xff\x00}";
    let mut tombstone = Message::default().with_id("gone").with_key("order-7");
    tombstone.body = None;
    fixture.dead_letter(&Message::new("{}").with_id("stays"), FailureClass::Invariant);
    fixture.dead_letter(
        &Message::new(&body[..]).with_id("evt-1").with_type("order.created"),
        FailureClass::Poison,
    );
    fixture.dead_letter(&tombstone, FailureClass::Poison);
    fixture.dead_letter(&Message::new("{}").with_id("stays too"), FailureClass::Invariant);

    let set = |ids: &[&str]| ids.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
    // Generous, for a busy machine.
    let wait = "--wait 3s";
    assert_eq!(fixture.listed(wait), set(&["stays", "evt-1", "gone", "stays too"]));
    // `show` returns at the first match, so the long wait costs nothing.
    let raw = fixture.command("show --id evt-1 --raw --wait 30s").output().unwrap();
    assert_eq!(raw.stdout, body, "{}", String::from_utf8_lossy(&raw.stderr));

    let replay = format!("replay --class poison --force-overtaken --json {wait}");
    let would = fixture.dlq(&format!("{replay} --dry-run")).expect(0).json();
    assert_eq!((would.number("replayed"), would.at("/dryRun")), (2, &true.into()));
    assert_eq!(fixture.dlq(&replay).expect(0).json().number("replayed"), 2);
    assert_eq!(fixture.listed(wait), set(&["stays", "stays too"]));

    let mut replayed = fixture.received(&fixture.billing, |messages| messages.len() == 2);
    replayed.sort_by_key(|message| id(message).to_vec());
    assert_eq!((id(&replayed[0]), replayed[0].body.as_deref()), (&b"evt-1"[..], Some(&body[..])));
    assert_eq!(
        (id(&replayed[1]), replayed[1].body.as_deref(), replayed[1].key.as_deref()),
        (&b"gone"[..], None, Some(&b"order-7"[..]))
    );
    assert!(
        replayed
            .iter()
            .all(|message| message.headers.iter().all(|(name, _)| !name.starts_with("aftercommit-")))
    );
    // A replay that wrongly reached the other consumer would arrive before this marker.
    fixture.publish(Outgoing::new(fixture.events.clone(), Message::new("").with_id("last")));
    let others =
        fixture.received(&fixture.audit, |messages| messages.iter().any(|message| id(message) == b"last"));
    assert_eq!(others.len(), 1, "{others:?}");

    let discarded = fixture.dlq(&format!("discard --all --json {wait}")).expect(0).json();
    assert_eq!(discarded.number("discarded"), 2);
    assert!(fixture.listed(wait).is_empty());
}

#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
#[test]
fn commands_work_on_rabbitmq_with_a_postgres_inbox() {
    let servers = crate::servers::Servers::new();
    scenario(&Fixture::new(&servers.broker()));

    // The inbox may be in PostgreSQL, in a schema of its own.
    let (fixture, database) = (Fixture::new(&servers.broker()), servers.database());
    fixture.dead_letter(&Message::new("{}").with_id("done"), FailureClass::Invariant);
    let replay = format!("replay --all --json --wait 3s --schema shop --database {database}");
    assert!(fixture.dlq(&replay).expect(3).json().text("remedy").contains("--schema NAME"));
    fixture.home.run(&["migrate", "--schema", "shop", "--database", &database]).expect(0);
    let handled = "INSERT INTO shop.inbox_messages (consumer_name, message_id) VALUES ('billing', 'done')";
    crate::service::query(&database, handled);
    let kept = fixture.dlq(&replay).expect(1).json();
    assert_eq!((kept.number("left"), kept.at("/letters/0/kept")), (1, &"applied".into()));
}
