//! Each shipped alert fires for its real fault, and clears after the commands that alerts.md gives.
//!
//! A scrape is repeated for the minutes that a rule waits. Where a finding needs an age, the row is backdated.

mod rules;
mod site;

use std::collections::BTreeSet;

use rustix::process::Signal;
use test_servers::services::kafka::Node;

use self::site::{STORED, Site};

const NO_RETRIES: &str = "retry = []";
const AT_BROKER: &str = "failures = 'broker'\nretry = []";
const LATE_RETRY: &str = "circuit_breaker = false\nretry = ['1h']";
const OPEN_ACCOUNT: &str = "INSERT INTO accounts VALUES ('new')";

/// Its destination does not exist yet.
const EVENT: &str = r#"INSERT INTO outbox_events (destination, routing_key, occurred_at, payload)
    VALUES ('', 't', now() - interval '1 h', '{"id": "e", "account": "open"}')"#;

macro_rules! alerts {
    ($($alert:literal $test:ident,)+) => {
        mod fires_and_clears {
            $(#[test]
            fn $test() {
                super::$test(&mut super::Site::new($alert));
            })+
        }

        #[test]
        fn every_shipped_alert_has_a_test() {
            assert_eq!(rules::shipped(), BTreeSet::from([$($alert.to_owned()),+]));
        }
    };
}

alerts!(
    "Down" killed_process,
    "NotReady" missing_table,
    "StatusUnknown" unreadable_table,
    "MessagesDeletedUnread" records_deleted_during_an_outage,
    "SourceReplaced" topic_deleted_under_a_consumer,
    "MirrorDiffers" copy_is_changed_by_hand,
    "NoInstance" last_instance_leaves,
    "NeverStarted" declared_consumer_is_not_deployed,
    "NoRelay" last_relay_leaves,
    "RelaysDisagree" relay_on_another_broker,
    "ConsumerStalled" backlog_without_progress,
    "ConsumerLagHigh" slow_consumer,
    "ConsumerPaused" forgotten_pause,
    "DeadLetters" stored_dead_letters,
    "DeadLetters" dead_letters_at_the_broker,
    "DeadLettersUnresolved" dead_letters_of_an_earlier_instance,
    "DeadLetterRefused" dead_letter_above_the_size_limit,
    "ManyMessagesWaiting" retry_blocks_many_messages,
    "MessagesBlocked" retry_blocks_a_key,
    "SourceBlocked" dead_letter_blocks_a_queue_without_keys,
    "StoredMessagesOverdue" renamed_source,
    "RetentionBlocked" retired_source,
    "RetentionBlocked" progress_stays_unknown,
    "OutboxDelayed" event_is_refused,
    "RecurringOverdue" recurring_event_is_removed,
    "RecurringEditWaiting" deploy_stops_halfway,
    "OutboxEventsFailed" event_has_failed,
);

fn killed_process(site: &mut Site) {
    site.consume(STORED).clears().targets[0].1 = None;
    assert_eq!(Vec::from_iter(site.watch(5, |_| true)), ["Down"]);
    assert_eq!(Vec::from_iter(site.stop_oldest().watch(20, |_| true)), ["Down"]);
    site.follow_runbook().consume(STORED).clears();
}

fn missing_table(site: &mut Site) {
    site.consume(STORED).sql("ALTER TABLE entries RENAME TO other").publish("open", 1);
    site.fires("not_ready", "entries").follow_runbook();
    site.sql("ALTER TABLE other RENAME TO entries").clears().until_rows("entries", 1);
}

fn unreadable_table(site: &mut Site) {
    site.consume(STORED).sql("ALTER TABLE inbox_losses RENAME COLUMN kind TO other");
    site.fires("unknown", "inbox_losses");
    site.sql("ALTER TABLE inbox_losses RENAME COLUMN other TO kind").follow_runbook().clears();
}

fn on_kafka(site: &mut Site) -> Node {
    let node = Node::start(Default::default()).unwrap();
    site.broker = format!("kafka://{}", node.bootstrap());
    node
}

fn records_deleted_during_an_outage(site: &mut Site) {
    let node = on_kafka(site);
    let kafka = node.operator().unwrap();
    kafka.create_topic("s", 1, &[]).unwrap();
    site.consume(STORED).publish("open", 10).until_rows("entries", 10).stop_oldest().publish("open", 1000);
    kafka.delete_records("s", 0, 910).unwrap();
    site.consume(STORED)
        .until_rows("entries", 110)
        .fires("messages_deleted_unread", "lost up to 900 messages");
    site.stop_oldest().consume(STORED).fires("messages_deleted_unread", "offsets 10 to 909");
    site.follow_runbook().clears();
    site.stop_oldest().consume(STORED).publish("open", 1).until_rows("entries", 111).clears();
}

fn topic_deleted_under_a_consumer(site: &mut Site) {
    let node = on_kafka(site);
    site.consume(STORED).publish("open", 10).until_rows("entries", 10);
    node.operator().unwrap().delete_topic("s").unwrap();
    site.fires("source_replaced", "deleted");
    site.until_all_logged("declared the missing source again");
    site.publish("open", 30).until_rows("entries", 40).until_rows("inbox_losses", 1);
    site.follow_runbook().clears();
}

fn copy_is_changed_by_hand(site: &mut Site) {
    site.sql("CREATE TABLE s (id int PRIMARY KEY); CREATE TABLE copy (LIKE s INCLUDING ALL); INSERT INTO copy VALUES (1)");
    site.job.configure("mirror = 'copy'");
    site.start(&["consume", "--config", "c.toml"]).clears();
    site.run("mirror verify --config FILE --original URL --wait 1ms").expect(1);
    site.fires("mirror_differs", "1 surplus").sql("DELETE FROM copy").follow_runbook().clears();
}

fn last_instance_leaves(site: &mut Site) {
    site.consume(STORED).relay().until_rows("inbox_sources", 1).clears();
    site.stop_oldest().fires("no_instance", "c has no running instance on s").follow_runbook().clears();
}

fn declared_consumer_is_not_deployed(site: &mut Site) {
    site.job.configure("[on.a]\nsql = []");
    site.run("migrate --config FILE").expect(0);
    site.relay().run("status").expect_prints(0, &["notice: c has not started on s"]);
    let is_found = |scrape: &rules::Scrape| scrape.keys().any(|series| series.contains("never_started"));
    assert_eq!(site.watch(59, is_found), BTreeSet::new());
    assert_eq!(Vec::from_iter(site.watch(5, is_found)), ["NeverStarted"]);
    site.follow_runbook().clears();
}

fn last_relay_leaves(site: &mut Site) {
    site.run("migrate").expect(0);
    site.relay().relay().consume(STORED).stop_oldest().clears();
    site.stop_oldest().fires("no_relay", "no relay is running").relay().clears();
    drop(site.targets.pop());
    site.fires("no_relay", "no relay is running").follow_runbook().clears();
}

/// The second relay is refused while the first sends heartbeats, so it starts while the first is frozen.
fn relay_on_another_broker(site: &mut Site) {
    site.run("migrate").expect(0);
    site.relay().signal_oldest(Signal::STOP).broker = "sqlqueue:other.db".to_owned();
    site.relay().signal_oldest(Signal::CONT).fires("relays_disagree", "other.db").follow_runbook();
    site.until_all_logged("so each would get only some of the events");
    site.stop_oldest().clears();
}

fn backlog_without_progress(site: &mut Site) {
    site.consume(STORED).sql("ALTER TABLE entries RENAME TO other").publish("open", 500);
    site.fires("consumer_stalled", "lag of 500").follow_runbook();
    site.sql("ALTER TABLE other RENAME TO entries").clears();
}

fn slow_consumer(site: &mut Site) {
    site.consume("rate_limit = 1").publish("open", 10_500).fires("consumer_lag_high", "lag of 10,");
    site.follow_runbook().stop_oldest().consume("max_batch = 100").until_rows("entries", 10_500).clears();
}

fn forgotten_pause(site: &mut Site) {
    site.consume(STORED).run("consumer pause --consumer c --reason maintenance").expect(0);
    site.fires("consumer_paused", "maintenance").follow_runbook().clears();
}

fn stored_dead_letters(site: &mut Site) {
    site.consume(NO_RETRIES).publish("new", 2).until_rows("inbox_failures WHERE state = 'dead'", 2);
    site.fires("dead_letters", "2 dead letters")
        .sql(OPEN_ACCOUNT)
        .follow_runbook()
        .clears()
        .until_rows("entries", 2);
}

fn dead_letters_at_the_broker(site: &mut Site) {
    site.consume(AT_BROKER).publish("new", 1).fires("dead_letters_at_broker", "1 dead letter");
    site.sql(OPEN_ACCOUNT).run("dlq replay --config FILE --all --force-overtaken").expect(0);
    site.until_rows("entries", 1).sql("UPDATE inbox_activity SET minute = minute - 10").clears();
}

fn dead_letters_of_an_earlier_instance(site: &mut Site) {
    site.consume(NO_RETRIES)
        .publish("new", 1)
        .until_rows("inbox_failures", 1)
        .stop_oldest()
        .consume(NO_RETRIES);
    site.fires("dead_letters", "1 dead letter").follow_runbook().clears();
}

fn dead_letter_above_the_size_limit(site: &mut Site) {
    let node = on_kafka(site);
    let kafka = node.operator().unwrap();
    site.consume(AT_BROKER);
    kafka.configure_topic("s.c.dead", &[("max.message.bytes", "100")]).unwrap();
    site.publish("new", 1).fires("dead_letter_refused", "cannot publish dead letters").follow_runbook();
    kafka.configure_topic("s.c.dead", &[("max.message.bytes", "2000000")]).unwrap();
    site.until_rows("inbox_activity WHERE dead_lettered = 1", 1);
    site.sql("UPDATE inbox_activity SET minute = minute - 10").clears();
}

fn retry_blocks_many_messages(site: &mut Site) {
    site.consume(LATE_RETRY).publish("new", 1001).fires("many_messages_waiting", "1,001 messages");
    site.sql(OPEN_ACCOUNT).follow_runbook().clears().until_rows("entries", 1001);
}

const AGE_WAITING: &str =
    "UPDATE inbox_failures SET due_at = due_at - interval '30 s' WHERE state = 'waiting'";

fn retry_blocks_a_key(site: &mut Site) {
    site.consume(&format!("{LATE_RETRY}\nkey = '/account'"))
        .publish("new", 2)
        .until_rows("inbox_failures", 2);
    site.sql(AGE_WAITING)
        .fires("messages_blocked", "1 waiting message on s, blocked behind the failing message");
    site.sql(OPEN_ACCOUNT).follow_runbook().clears().until_rows("entries", 2);
}

fn dead_letter_blocks_a_queue_without_keys(site: &mut Site) {
    site.consume(&format!("{NO_RETRIES}\nblocking_dead_letters = true")).publish("new", 1).publish("open", 3);
    site.until_rows("inbox_failures", 4).sql(AGE_WAITING);
    site.fires("source_blocked", "3 waiting messages on s, blocked behind the dead letter").follow_runbook();
    site.until_all_logged("messages are blocked behind the dead letter");
    let status = site.run("status --json").expect(1).json();
    let command = status.at("/findings/0/command").as_str().unwrap();
    let command = command.strip_prefix("aftercommit ").unwrap().split(" --database").next().unwrap();
    site.sql(OPEN_ACCOUNT).run(command).expect(0);
    site.clears().until_rows("entries", 4);
}

fn renamed_source(site: &mut Site) {
    site.consume(LATE_RETRY).relay().publish("new", 1).until_rows("inbox_failures", 1).stop_oldest();
    for table in ["inbox_failures", "inbox_failure_keys"] {
        site.sql(&format!("UPDATE {table} SET due_at = now() - interval '1 min'"));
    }
    site.fires("stored_messages_overdue", "from s");
    site.sql(OPEN_ACCOUNT)
        .consume(&format!("{LATE_RETRY}\nconfirm_new_source = true\nsource = 't'"))
        .fires("unread_source", "reads only t");
    site.follow_runbook().clears().until_rows("entries", 1);
}

fn retired_source(site: &mut Site) {
    let config = format!("{NO_RETRIES}\nretention = '8s'");
    site.consume(&config)
        .until_rows("inbox_sources", 1)
        .stop_oldest()
        .consume(&format!("{config}\nsource = 't'"));
    site.until_rows("inbox_instances WHERE conditions LIKE '%no instance consumes s%'", 1);
    site.fires("retention_blocked", "no instance consumes s").follow_runbook().clears();
}

/// As after the kill of a new consumer's first instance. That is no fault while its report is about to expire.
fn progress_stays_unknown(site: &mut Site) {
    site.run("migrate").expect(0);
    site.sql("INSERT INTO inbox_sources VALUES ('c', 'sqlqueue', 's', 'killed', NULL, NULL, NULL, now() + interval '1 h')");
    site.consume(&format!("{NO_RETRIES}\nretention = '30s'")).fires("retention_blocked", "old backlog");
    let late = "SELECT ((conditions::json #>> '{retention_blocked,since}')::bigint - date_part('epoch', started_at) >= 25)::text \
        FROM inbox_instances";
    assert_eq!(site.job.rows(late), ["true"]);
    // That instance never created the queue, which therefore counts as deleted.
    site.run("status acknowledge --consumer c").expect(0);
    site.sql("UPDATE inbox_sources SET expires_at = now() WHERE instance = 'killed'").clears();
}

fn event_is_refused(site: &mut Site) {
    site.consume(STORED).relay().sql(EVENT).until_rows("outbox_events WHERE attempts > 3", 1);
    site.fires("outbox_delayed", "has waited for").follow_runbook();
    site.consume("source = 't'").until_rows("entries", 1).clears();
}

/// A table for the recurring event `c`, which no consumer receives.
fn yearly(month: u8) -> String {
    format!("relay = true\n[recurring.c]\ncron = '0 0 1 {month} *'\nzone = 'UTC'\ntopic = 'jobs'")
}

fn recurring_event_is_removed(site: &mut Site) {
    site.consume(&yearly(1)).until_rows("outbox_recurring", 1).consume("relay = true").stop_oldest().clears();
    site.sql("UPDATE outbox_recurring SET next_at = now() - interval '2 min'");
    site.fires("recurring_overdue", "c is overdue").follow_runbook().clears();
}

fn deploy_stops_halfway(site: &mut Site) {
    site.consume(&yearly(1)).until_rows("outbox_recurring", 1).consume(&yearly(2));
    let is_found =
        |scrape: &rules::Scrape| scrape.keys().any(|series| series.contains("recurring_edit_waiting"));
    assert_eq!(site.watch(59, is_found), BTreeSet::new());
    assert_eq!(Vec::from_iter(site.watch(5, is_found)), ["RecurringEditWaiting"]);
    site.stop_oldest()
        .clears()
        .until_rows("outbox_recurring WHERE date_part('month', next_at AT TIME ZONE 'UTC') = 2", 1);
}

fn event_has_failed(site: &mut Site) {
    let url = site.database.url();
    site.consume(STORED).start(&["relay", "--database", &url, "--attempts", "1"]).sql(EVENT);
    site.fires("outbox_events_failed", "1 failed event");
    site.consume("source = 't'").follow_runbook().until_rows("entries", 1).clears();
}

#[test]
fn healthy_service_fires_none_through_a_deploy_and_an_idle_hour() {
    const CONFIG: &str = "retention = '7d'";
    let site = &mut Site::new("");
    let _node = on_kafka(site);
    let pass = |site: &mut Site, minutes| assert_eq!(site.watch(minutes, |_| true), BTreeSet::new());
    pass(site.consume(CONFIG).consume(CONFIG).consume(CONFIG).relay(), 1);
    for replaced in 1..=3 {
        pass(site.publish("open", 100).stop_oldest(), 1);
        pass(site.consume(CONFIG).until_rows("entries", 100 * replaced), 1);
    }
    pass(site.stop_oldest(), 1);
    // Longer than any interval after which an idle instance reports something else.
    site.relay().until_rows("inbox_instances WHERE seen_at > started_at + interval '90 s' AND lag = 0", 3);
    pass(site, 60);
    assert_eq!(site.run("status").expect(0).out, "nothing needs attention\n");
}
