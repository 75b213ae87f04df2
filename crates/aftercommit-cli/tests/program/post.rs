//! `consume` with `post`.

mod application;
mod guide;
mod standards;

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use rustix::process::{Pid, Signal, kill_process};
use test_servers::services::postgres::{Node, NodeOptions, Shutdown};

use self::application::{Application, commit, fail_after_claim};
use crate::each_database::on_databases;
use crate::job::Job;
use crate::run::Output;
use crate::service::{get, query, until};

const SCHEMA: &str = "CREATE TABLE effects (id text)";

fn job(database: Option<String>, application: &Application, settings: &str) -> Job {
    let routes = format!("[on.order]\npost = '{}'\n[on.other]\nsql = []", application.url());
    Job::new(database, SCHEMA, &format!("id = '/id'\nkey = '/id'\n{settings}\n{routes}"))
}

fn publish(job: &Job, event_type: &str, ids: &[&str]) {
    job.publish(ids.iter().map(|id| format!(r#"{{"id":"{id}"}}"#)), &["--type", event_type]);
}

fn effects(job: &Job) -> Vec<String> {
    job.rows("SELECT id FROM effects ORDER BY id")
}

fn dead_letters(job: &Job) -> Vec<String> {
    job.rows("SELECT last_error FROM inbox_failures WHERE state = 'dead' ORDER BY message_id")
}

fn is_paused(job: &Job) -> bool {
    !job.rows("SELECT reason FROM inbox_pauses").is_empty()
}

fn responses_decide_and_commits_are_verified(database: Option<String>) {
    let application = Application::new();
    let job = job(database, &application, "retry = ['100ms']\nheaders.Authorization = 'Bearer hunter2'");
    publish(&job, "other", &["skipped"]);
    publish(&job, "order", &["good", "good", "invalid", "alone", "early"]);
    let mut consumer = job.start(&["--listen", "127.0.0.1:0"]);
    let address = consumer.address();
    consumer.until("the outage", |_| get(&address, "/readyz") == (503, "handler: not ready\n".to_owned()));
    consumer.until_logged("failed to connect to");

    let url = job.database.clone();
    application.listen(move |id| match id {
        "invalid" => 422,
        "alone" => fail_after_claim(&url, id),
        "early" => 204,
        _ => commit(&url, id),
    });
    let has_marked_lease =
        || job.rows("SELECT message_id FROM inbox_leases WHERE token LIKE '%:unverified'") == ["early"];
    consumer.until("a success without a record", |_| has_marked_lease());
    commit(&job.database, "early");
    consumer.until_logged("applied 3, duplicates 1, retried 0, dead-lettered 2");
    assert_eq!(application.requests(), ["alone", "early", "good", "invalid"]);
    assert_eq!(effects(&job), ["early", "good"]);
    let errors = dead_letters(&job);
    assert!(
        errors[0].starts_with("status 500 ") && errors[0].contains("possibly without the work"),
        "{errors:?}"
    );
    assert!(
        errors[1].starts_with("status 422 ") && errors[1].ends_with("POST /orders HTTP/1.1 ***"),
        "{errors:?}"
    );

    let kept = job.run("dlq replay --id alone --discard-handled");
    kept.assert_prints(&["its inbox record may lack the work"]);
    assert_eq!(dead_letters(&job).len(), 2);

    // As the guide describes.
    let url = job.database.clone();
    application.deploy(move |id| commit(&url, id));
    job.rows("DELETE FROM inbox_messages WHERE message_id = 'alone'");
    job.run("dlq replay --all").expect(0);
    consumer.until("the replay", |_| effects(&job) == ["alone", "early", "good", "invalid"]);
    let log = consumer.stop();
    for text in ["guarantee: each message takes effect once", "reported success before it committed"] {
        assert!(log.contains(text), "{log}");
    }
    assert!(!log.contains("hunter2") && !is_paused(&job), "{log}");
}

/// It also covers an application that uses another database, or rolls back after its response.
fn missing_record_is_sent_again_only_by_a_forced_replay(database: Option<String>) {
    let application = Application::new();
    application.listen(|_| 204);
    let job = job(database, &application, "");
    let url = ["--broker", "sqlqueue:queue.db?visibility=1"];
    publish(&job, "order", &["done", "undone"]);
    let mut killed = job.start(&url);
    killed.until("the successes", |_| {
        job.rows("SELECT token FROM inbox_leases WHERE token LIKE '%:unverified'").len() == 2
    });
    drop(killed);
    let url_of_database = job.database.clone();
    application.deploy(move |id| commit(&url_of_database, id));
    let mut restarted = job.start(&url);
    restarted.until("the dead letters", |_| dead_letters(&job).len() == 2);
    job.run("dlq show --id done --class unverified").assert_prints(&["its work may have been done"]);
    job.run("dlq replay --all").assert_prints(&["--force sends it again", "replayed 0"]);
    job.run("dlq discard --id done").expect(0);
    job.run("dlq replay --id undone --force").expect(0);
    publish(&job, "order", &["done"]);
    restarted
        .until("the replay and the copy", |_| effects(&job) == ["undone"] && dead_letters(&job).len() == 1);
    assert_eq!(application.requests(), ["done", "undone", "undone"]);
    assert!(!is_paused(&job));
}

fn series_of_refusals_runs_again_after_the_repair(database: Option<String>) {
    let application = Application::new();
    application.listen(|_| 400);
    let job = job(database, &application, "retry = ['100ms']");
    let ids = ["a", "b", "c", "d", "e", "f", "g", "h"];
    publish(&job, "order", &ids);
    let mut consumer = job.start(&[]);
    consumer.until_logged("the circuit breaker is open");
    let url = job.database.clone();
    application.deploy(move |id| commit(&url, id));
    consumer.until("the backlog", |_| effects(&job) == ids);
    assert_eq!(dead_letters(&job), [""; 0]);
}

on_databases!(
    responses_decide_and_commits_are_verified,
    missing_record_is_sent_again_only_by_a_forced_replay,
    series_of_refusals_runs_again_after_the_repair
);

#[test]
fn body_that_the_file_decodes_is_posted_as_json() {
    let application = Application::new();
    application.listen(|_| 204);
    let job = job(None, &application, "verify = false");
    let plain = br#"{"id":"a"}"#;
    let mut compressed = Vec::new();
    std::io::copy(
        &mut flate2::read::GzEncoder::new(&plain[..], flate2::Compression::fast()),
        &mut compressed,
    )
    .unwrap();
    let bodies = [compressed, b"\xef\xbb\xbf{\"id\":\"b\"}".to_vec(), b"\0\0\0\0\x07{\"id\":\"c\"}".to_vec()];
    let mut consumer = job.start(&[]);
    consumer.until_logged("consuming from");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let broker = aftercommit::connect(&job.home.url("sqlqueue", "queue.db")).await.unwrap();
        let publisher = broker.publisher().await.unwrap();
        for body in bodies {
            let mut message = aftercommit::Message::new(body).with_type("order");
            message.native.append("content_encoding", "gzip");
            let destination = aftercommit::Destination::new("").with_routing_key("s");
            publisher.publish(aftercommit::core::Outgoing::new(destination, message)).await.unwrap();
        }
    });
    consumer.until_logged("applied 3,");
    let expected = ["a", "b", "c"].map(|id| format!(r#"application/json {{"id":"{id}"}}"#));
    assert_eq!(application.contents(), expected);
}

#[test]
fn without_verification_a_success_suffices() {
    let application = Application::new();
    application.listen(|_| 204);
    let job = job(None, &application, "verify = false");
    publish(&job, "order", &["a", "b", "a"]);
    let mut consumer = job.start(&[]);
    consumer.until_logged("applied 2, duplicates 1,");
    assert!(consumer.stop().contains("guarantee: at least once"));
    assert_eq!(application.requests(), ["a", "b"]);
}

#[test]
fn check_and_try_send_nothing_unless_asked() {
    let application = Application::new();
    let job = job(None, &application, "headers.Authorization = 'Bearer hunter2'");
    job.home.write("samples", "{\"id\":\"a\"}\n{}\n");
    job.run("consume --check")
        .expect_prints(0, &["connected to 0 of 1 endpoint", "warning: failed to connect"]);
    let url = job.database.clone();
    application.listen(move |id| commit(&url, id));
    job.run("consume --check").expect_prints(0, &["connected to 1 of 1", "takes effect once"]);
    let tried = job.run("consume --try samples --type order").expect(1);
    tried.assert_prints(&[
        "webhook-id: c:a\n",
        "authorization: ***",
        "dead-lettered: no message id",
        "nothing was sent",
    ]);

    job.home.write("samples", "{\"id\":\"a\"}\n");
    let send = || job.run("consume --try samples --type order --send");
    send().expect_prints(3, &["aftercommit migrate"]);
    assert_eq!(application.requests(), [""; 0]);
    job.run("migrate").expect(0);
    send().expect_prints(0, &["has committed the inbox record"]);
    assert!(effects(&job)[0].starts_with("try-"));
    let url = job.database.clone();
    application.deploy(move |id| fail_after_claim(&url, id));
    send().expect_prints(1, &["committed although the request failed: status 500"]);
}

#[test]
fn variable_without_braces_in_a_header_warns() {
    let check = |value: &str| {
        let route = "[on.a]\npost = 'http://localhost:3000/a'";
        let job = Job::new(None, "SELECT ''", &format!("headers.Authorization = 'Bearer {value}'\n{route}"));
        let mut command = job.home.command(&["consume", "--config", "c.toml", "--check"]);
        Output::of(command.env("TOKEN", "hunter2")).err
    };
    let log = check("$TOKEN");
    assert!(log.contains("c.toml:5: headers.Authorization: $NAME is used as it is written"), "{log}");
    assert!(!log.contains("hunter2"), "{log}");
    for value in ["${TOKEN}", "pa$sword$"] {
        assert!(!check(value).contains("$NAME"), "{value}");
    }
}

#[test]
fn sample_shows_no_made_up_id_for_a_position() {
    let application = Application::new();
    let job = Job::new(None, SCHEMA, &format!("id = 'position'\n[on.order]\npost = '{}'", application.url()));
    job.home.write("samples", "{}\n");
    let tried = job.run("consume --try samples --type order").expect(0);
    tried.assert_prints(&["webhook-id: c:ID-FROM-THE-BROKER\n"]);
}

#[test]
fn role_that_cannot_pause_is_refused() {
    let database = crate::database::Database::new();
    let application = Application::new();
    let job = job(Some(database.url()), &application, "migrate = false");
    job.run("migrate").expect(0);
    let role = database.name();
    job.rows(&format!(
        "CREATE ROLE {role} LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}; REVOKE INSERT ON inbox_pauses FROM {role}"
    ));
    let url = format!("postgres://{role}@{}", database.url().split_once('@').unwrap().1);
    let refused = job.run(&format!("consume --database {url}"));
    job.rows(&format!("DROP OWNED BY {role}; DROP ROLE {role}"));
    refused.expect_prints(3, &["GRANT INSERT ON public.inbox_pauses"]);
}

/// The server writes an asynchronous commit only after ten seconds, unless a later commit flushes it.
#[test]
fn asynchronous_commit_survives_a_database_crash_after_its_acknowledgement() {
    let node =
        Node::start(NodeOptions { extra_config: "wal_writer_delay = 10s\nwal_writer_flush_after = 1GB" })
            .unwrap();
    let application = Application::new();
    let job = job(Some(node.url()), &application, "lanes = 1");
    let url = format!("{}?options=-c%20synchronous_commit%3Doff", node.url());
    let asynchronous = url.clone();
    application.listen(move |id| commit(&asynchronous, id));
    let mut consumer = job.start(&[]);
    let broker = job.home.url("sqlqueue", "queue.db");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let broker = runtime.block_on(aftercommit::connect(&broker)).unwrap();
    let subscription = aftercommit::Subscription::new("c", "s").unwrap();
    let crash_when_acknowledged = || {
        until("the acknowledgement", || runtime.block_on(broker.lag(&subscription)).unwrap() == Some(0));
        node.restart(Shutdown::Immediate).unwrap();
    };
    publish(&job, "order", &["posted"]);
    crash_when_acknowledged();
    assert_eq!(effects(&job), ["posted"]);

    // As by a request that has timed out.
    drop(consumer);
    consumer = job.start(&[]);
    commit(&url, "found");
    publish(&job, "order", &["found"]);
    crash_when_acknowledged();
    assert_eq!(effects(&job), ["found", "posted"], "{}", consumer.log());

    // A backlog's lookups are prepared statements.
    job.publish((0..60).map(|number| format!(r#"{{"id":"{number}"}}"#)), &["--type", "order"]);
    crash_when_acknowledged();
    assert_eq!(effects(&job).len(), 62, "{}", consumer.log());
}

/// The crash of one server process ends the others too, but not the postmaster.
#[test]
fn success_that_a_database_crash_undoes_is_sent_again() {
    let node =
        Node::start(NodeOptions { extra_config: "wal_writer_delay = 10s\nwal_writer_flush_after = 1GB" })
            .unwrap();
    let node = Arc::new(node);
    let application = Application::new();
    let job = job(Some(node.url()), &application, "retry = ['100ms']");
    let database = job.database.clone();
    let crashed = Mutex::new(HashSet::new());
    let server = Arc::clone(&node);
    application.listen(move |id| {
        if !crashed.lock().unwrap().insert(id.to_owned()) {
            return commit(&database, id);
        }
        // A success without a commit is what an undone one looks like.
        let status = if id == "unconfirmed" { commit(&database, id).max(500) } else { 204 };
        if id == "process" {
            let pid =
                query(&database, "SELECT pid::text FROM pg_stat_activity WHERE backend_type = 'walwriter'");
            let pid = Pid::from_raw(pid[0].parse().unwrap()).unwrap();
            kill_process(pid, Signal::KILL).unwrap();
            until("the recovery", || {
                server
                    .sql("SELECT 1 WHERE pg_last_wal_replay_lsn() IS NOT NULL")
                    .is_ok_and(|it| it.contains('1'))
            });
        } else {
            server.restart(Shutdown::Immediate).unwrap();
        }
        status
    });
    let mut consumer = job.start(&[]);
    for (index, id) in ["process", "server", "unconfirmed"].into_iter().enumerate() {
        publish(&job, "order", &[id]);
        consumer.until_logged(&format!("applied {},", index + 1));
    }
    assert_eq!(application.requests(), ["process", "process", "server", "server", "unconfirmed"]);
    assert_eq!((effects(&job).len(), dead_letters(&job).len()), (3, 0));
}
