//! `consumer retire`.

use serde_json::json;

use crate::job::Job;
use crate::service::{count, query};

const SCHEMA: &str = "CREATE TABLE totals (id varchar(20) NOT NULL, CHECK (id <> 'bad'))";

const ROUTE: &str = "id = '/id'\n[on.'*']\nparams.id.text = '/id'\nsql = 'INSERT INTO totals VALUES (:id)'";

fn publish(job: &Job, ids: &[&str], options: &[&str]) {
    job.publish(ids.iter().map(|id| format!(r#"{{"id": "{id}"}}"#)), options);
}

fn queues(job: &Job, name: &str) -> usize {
    count(&job.home.url("sqlite", "queue.db"), &format!("aftercommit_queue_queues WHERE name = '{name}'"))
}

#[test]
fn consumer_is_removed_only_once_it_has_stopped_and_its_losses_are_confirmed() {
    let job = Job::new(None, SCHEMA, &format!("bindings = ['orders/#']\nretry = []\n{ROUTE}"));
    let consumer = job.start(&[]);
    publish(&job, &["a", "bad"], &[]);
    job.until_rows("inbox_failures", 1);
    job.until_rows("inbox_instances", 1);
    job.run("consumer retire --discard").expect_stderr(3, "still reads s");
    consumer.stop();
    publish(&job, &["b", "c"], &[]);
    job.run("consumer pause").expect(0);
    job.rows(
        "INSERT INTO outbox_events (destination, status) VALUES ('orders', 'pending'), ('orders', 'failed'), ('other', 'pending'); \
         INSERT INTO outbox_routes VALUES ('c', 's', '2020-01-01T00:00:00.000Z', '2020-01-01T00:00:00.000Z', 1); \
         INSERT INTO inbox_losses (consumer_name, source, kind, partition_name, first_offset, end_offset, is_certain, detected_at) \
         VALUES ('c', 's', 'offsets', 'p', 0, 1, true, '2020-01-01T00:00:00.000Z')",
    );

    let losses = [
        "2 unhandled messages",
        "1 stored message",
        "2 unpublished events",
        "orders: no consumer",
        "--discard",
    ];
    job.run("consumer retire --dry-run").expect_prints(0, &losses);
    let refusal = job.run("consumer retire --json").expect(3).json();
    assert_eq!([refusal.at("/retired"), refusal.at("/sources/0/backlog")], [&json!(false), &json!(2)]);
    query(
        &job.home.url("sqlite", "queue.db"),
        &format!("VACUUM INTO '{}'", job.home.path("other.db").display()),
    );
    job.run("consumer retire --discard --broker sqlqueue:other.db")
        .expect_stderr(3, "use the URL of that broker");
    assert_eq!((queues(&job, "s"), job.count("inbox_failures")), (1, 1));

    job.run("consumer retire --discard").expect_prints(0, &["retired c"]);
    assert_eq!(queues(&job, "s"), 0);
    for table in
        ["deployments", "sources", "instances", "activity", "losses", "failures", "failure_keys", "pauses"]
    {
        assert_eq!(job.count(&format!("inbox_{table}")), 0, "{table}");
    }
    assert_eq!(["outbox_routes", "inbox_messages", "outbox_events"].map(|table| job.count(table)), [0, 1, 3]);
    job.run("audit --id bad").expect_prints(0, &["retire consumer c, discarding its messages"]);
    job.run("consumer retire").expect_stderr(2, "retired already");
}

#[test]
fn dropped_topic_is_reported_and_retired_alone_also_after_an_interruption() {
    let orders = "{ name = 's', bindings = ['orders/#'] }";
    let both = format!("source = [{orders}, {{ name = 't', bindings = ['refunds/#'] }}]\n{ROUTE}");
    let job = Job::new(None, SCHEMA, &both);
    let consumer = job.start(&[]);
    job.until_rows("inbox_sources", 2);
    consumer.stop();
    // A pruning round before the retirement would add a finding, which stays until the next round.
    job.configure(&format!("prune = false\nsource = [{orders}]\n{ROUTE}"));
    let mut consumer = job.start(&[]);
    job.until_rows("inbox_instances", 1);
    consumer.until("the finding", |_| job.run("status").out.contains("its instances read only s"));
    job.run("status").expect_prints(1, &["aftercommit consumer retire --consumer c --source t"]);

    job.rows("CREATE TRIGGER interrupt BEFORE DELETE ON inbox_deployments BEGIN SELECT RAISE(ABORT, 'planned'); END");
    job.run("consumer retire --source refunds").expect_stderr(3, "planned");
    assert_eq!(queues(&job, "t"), 0);
    job.rows("DROP TRIGGER interrupt");
    job.run("consumer retire --source refunds")
        .expect_prints(0, &["no message would be lost", "retired t of c"]);
    job.run("status").expect_prints(0, &["nothing needs attention"]);
    publish(&job, &["a"], &[]);
    job.until_rows("totals", 1);
    consumer.stop();
}

#[test]
fn events_that_a_missing_queue_would_get_again_count_as_lost() {
    let job = Job::new(None, SCHEMA, &format!("bindings = ['orders/#']\n{ROUTE}"));
    job.start(&[]).stop();
    job.rows(
        "INSERT INTO outbox_routes VALUES ('c', 's', '2020-01-02T00:00:00.000Z', NULL, 1); \
         INSERT INTO outbox_events (destination, status, published_at) VALUES ('orders', 'published', '2020-01-01T00:00:00.000Z'), \
         ('orders', 'published', '2020-01-03T00:00:00.000Z'), ('other', 'published', '2020-01-03T00:00:00.000Z')",
    );
    job.run("consumer retire --dry-run").expect_prints(0, &["no message would be lost"]);
    job.rows("UPDATE outbox_routes SET missing_at = verified_at");
    job.run("consumer retire").expect_prints(3, &["1 missed event that would be republished"]);
}

#[test]
fn queue_that_another_consumer_reads_is_kept() {
    let job = Job::new(None, SCHEMA, ROUTE);
    let consumer = job.start(&[]);
    job.rows(
        "INSERT INTO inbox_deployments SELECT 'former', broker, source, settings FROM inbox_deployments",
    );
    job.run("consumer retire --consumer former").expect_prints(0, &["the queue stays at the broker for c"]);
    assert_eq!(job.rows("SELECT consumer_name FROM inbox_deployments"), ["c"]);
    publish(&job, &["a"], &[]);
    job.until_rows("totals", 1);
    consumer.stop();
}

#[cfg(feature = "full")]
mod servers {
    use test_servers::services;

    use super::{Job, ROUTE, SCHEMA, publish};
    use crate::service::until;

    /// Runs a consumer until it has handled `a`, or has also dead-lettered `bad`.
    fn stopped(broker: &str, failures: &str, ids: &[&str]) -> Job {
        let source = format!("retire-{}", uuid::Uuid::new_v4().simple());
        let job = Job::new(
            None,
            SCHEMA,
            &format!("source = '{source}'\nfailures = '{failures}'\nretry = []\n{ROUTE}"),
        );
        job.home.write("c.toml", job.home.read("c.toml").replace("sqlqueue:queue.db", broker));
        let consumer = job.start(&[]);
        publish(&job, ids, &[]);
        job.until_rows("totals", 1);
        job.until_rows("inbox_activity WHERE dead_lettered > 0", ids.len() - 1);
        consumer.stop();
        until("the reader's end", || job.run("consumer retire --dry-run").code == 0);
        job
    }

    fn only_a_consumer_with_messages_needs_the_flag(broker: &str) {
        stopped(broker, "database", &["a"]).run("consumer retire").expect_prints(0, &["retired c"]);
        let job = stopped(broker, "broker", &["a", "bad"]);
        job.run("consumer retire").expect_prints(3, &["1 dead letter at the broker"]);
        job.run("consumer retire --discard").expect_prints(0, &["retired c"]);
    }

    #[test]
    fn rabbitmq() {
        // Only the management API tells an empty quorum queue from one without a leader.
        let management = services::rabbitmq::management_url().unwrap();
        let management = management.replace(':', "%3A").replace('/', "%2F").replace('@', "%40");
        let url = format!("{}?management={management}", services::rabbitmq::url().unwrap());
        only_a_consumer_with_messages_needs_the_flag(&url);
    }

    #[test]
    fn kafka() {
        only_a_consumer_with_messages_needs_the_flag(&services::kafka::url().unwrap());
    }

    #[test]
    fn pulsar() {
        only_a_consumer_with_messages_needs_the_flag(&services::pulsar::url().unwrap());
    }

    #[test]
    fn rocketmq() {
        only_a_consumer_with_messages_needs_the_flag(&services::rocketmq::url().unwrap());
    }
}
