//! The `checkout` example, on two instances with PostgreSQL as the broker.

use std::ops::Range;

use test_servers::until::until;

use crate::process::{Process, Project};
use crate::servers::Database;

const INSERT: &str =
    "INSERT INTO outbox_events (destination, event_type, routing_key, aggregate_id, payload)";

struct Checkouts {
    instances: [Process; 2],
    database: Database,
}

impl Checkouts {
    fn start() -> Self {
        let database = Database::new();
        let project = Project::new(database.url());
        let instances = [(); 2]
            .map(|()| Process::start(project.command("checkout", &[]).env("DATABASE_URL", database.url())));
        for instance in &instances {
            instance.wait_for("the relay publishes");
        }
        Self { instances, database }
    }

    /// Commits the statements together, and waits until their messages and all that follow have been handled.
    fn run(&self, statements: &[String]) {
        Database::execute(&self.database.url(), statements.join(";"));
        let unfinished = "(SELECT FROM outbox_scheduled WHERE not_before <= now()
            UNION ALL SELECT FROM outbox_events WHERE published_at IS NULL
            UNION ALL SELECT FROM aftercommit_queue_messages) AS unfinished";
        until("every message", || self.database.count(unfinished) == 0);
        assert_eq!(self.database.count("inbox_failures"), 0);
    }

    /// The orders whose appended events, written as `awaiting order, refund, expired`, equal `history`. The last state
    /// in it must be the row's.
    fn with_history(&self, orders: &Range<u32>, history: &str) -> usize {
        let state = history.rsplit(", ").find(|step| *step != "refund").unwrap();
        let events = "SELECT string_agg(coalesce(convert_from(payload, 'UTF8')::json ->> 'state', 'refund'), ', ' ORDER BY position)
            FROM outbox_events
            WHERE aggregate_id = order_id::text AND event_type IN ('checkout.state_changed', 'refund.requested')";
        let Range { start, end } = orders;
        let count = self.database.count(&format!(
            "checkouts WHERE order_id >= {start} AND order_id < {end} AND state = '{state}' AND ({events}) = '{history}'"
        ));
        count.try_into().unwrap()
    }

    fn expect(&self, orders: &Range<u32>, history: &str) {
        assert_eq!(self.with_history(orders, history), orders.len(), "{history}");
    }

    /// Returns the output of both instances.
    fn stop(self) -> Vec<String> {
        self.instances.map(|instance| instance.stop("TERM")).concat()
    }
}

fn events(topic: &str, event_type: &str, orders: &Range<u32>) -> String {
    let body = "json_build_object('order_id', n, 'payment_id', gen_random_uuid())::text";
    format!(
        "{INSERT} SELECT '{topic}', '{event_type}', '{event_type}', n::text, convert_to({body}, 'UTF8')
         FROM generate_series({}, {}) n",
        orders.start,
        orders.end - 1
    )
}

fn place(orders: &Range<u32>) -> String {
    events("orders", "order.placed", orders)
}

fn pay(orders: &Range<u32>) -> String {
    events("payments", "payment.received", orders)
}

fn time_out() -> String {
    "UPDATE outbox_scheduled SET not_before = now()".to_owned()
}

#[test]
fn every_order_of_the_three_messages_ends_in_the_documented_state() {
    let checkouts = Checkouts::start();
    let [in_time, paid_first, paid_late, placed_late, paid_twice] = [0, 1, 2, 3, 4].map(|id| id..id + 1);
    checkouts.run(&[
        place(&in_time),
        pay(&paid_first),
        place(&paid_late),
        pay(&placed_late),
        pay(&paid_twice),
    ]);
    checkouts.expect(&paid_first, "awaiting order");
    checkouts.run(&[pay(&in_time), place(&paid_first), pay(&paid_twice)]);
    checkouts.run(&[place(&paid_twice)]);
    assert_eq!(checkouts.database.count("outbox_scheduled"), 5, "each order has one timeout");

    checkouts.run(&[time_out()]);
    assert_eq!(checkouts.database.count("outbox_events WHERE event_type = 'checkout.timed_out'"), 5);
    checkouts.run(&[pay(&paid_late), place(&placed_late)]);
    checkouts.expect(&in_time, "awaiting payment, confirmed, paying out, completed");
    checkouts.expect(&paid_first, "awaiting order, confirmed, paying out, completed");
    checkouts.expect(&paid_late, "awaiting payment, expired, refund");
    checkouts.expect(&placed_late, "awaiting order, refund, expired");
    checkouts.expect(&paid_twice, "awaiting order, refund, confirmed, paying out, completed");
    assert_eq!(checkouts.database.count("outbox_scheduled"), 0);

    let guide = include_str!("../../../docs/guides/processes.md");
    let statements = guide.split("```sql\n").nth(1).unwrap().split_once("```").unwrap().0;
    checkouts.run(&[statements.to_owned()]);
    assert_eq!(checkouts.database.count("checkouts WHERE order_id = 7 AND state = 'completed'"), 1);
    checkouts.stop();
}

#[test]
fn concurrent_messages_of_an_order_give_it_one_outcome() {
    let checkouts = Checkouts::start();
    let paid_at_once = 0..50;
    let paid_at_the_timeout = 50..100;
    let ending_in = |orders: &Range<u32>, histories: &[&str]| -> usize {
        histories.iter().map(|history| checkouts.with_history(orders, history)).sum()
    };

    checkouts.run(&[place(&paid_at_once), pay(&paid_at_once), place(&paid_at_the_timeout)]);
    assert_eq!(checkouts.database.count("outbox_scheduled"), 100);
    checkouts.run(&[time_out(), pay(&paid_at_the_timeout)]);
    let completed = "awaiting payment, confirmed, paying out, completed";
    assert_eq!(
        ending_in(&paid_at_once, &[completed, "awaiting order, confirmed, paying out, completed"]),
        50
    );
    let histories =
        [completed, "awaiting payment, confirmed, refund, expired", "awaiting payment, expired, refund"];
    assert_eq!(ending_in(&paid_at_the_timeout, &histories), 50);
    checkouts.stop();
}

#[test]
fn order_is_either_refunded_or_paid_out() {
    let checkouts = Checkouts::start();
    let after_an_outage = 0..10;
    let at_the_timeout = 10..100;
    let confirmed = "INSERT INTO checkouts SELECT n, 'confirmed', 'p-' || n FROM generate_series(0, 99) n";
    let time_out = |orders| events("checkouts", "checkout.timed_out", orders);
    let pay_out = |orders| events("payouts", "payout.requested", orders);

    checkouts.run(&[confirmed.to_owned(), time_out(&after_an_outage)]);
    checkouts.run(&[pay_out(&after_an_outage), pay_out(&at_the_timeout), time_out(&at_the_timeout)]);

    checkouts.expect(&after_an_outage, "refund, expired");
    let completed = checkouts.with_history(&at_the_timeout, "paying out, completed");
    assert_eq!(completed + checkouts.with_history(&at_the_timeout, "refund, expired"), 90);
    assert_eq!(
        checkouts.stop().iter().filter(|line| line.starts_with("paying out order")).count(),
        completed
    );
}
