//! `consume` with `post`.

mod application;
mod examples;
mod packages;

use test_servers::services::postgres::{Node, NodeOptions, Shutdown};

use self::application::{Application, commit, fail_after_claim};
use crate::each_database::on_databases;
use crate::job::Job;
use crate::run::Output;
use crate::service::{get, until};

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
fn missing_record_pauses_until_an_operator_resumes(database: Option<String>) {
    let application = Application::new();
    application.listen(|_| 204);
    let job = job(database, &application, "lease = '1s'");
    let url = ["--broker", "sqlqueue:queue.db?visibility=1"];
    publish(&job, "order", &["a"]);
    let mut killed = job.start(&url);
    killed.until("a success", |_| {
        job.rows("SELECT token FROM inbox_leases WHERE token LIKE '%:unverified'").len() == 1
    });
    drop(killed);
    let mut instances = [job.start(&url), job.start(&url)];
    instances[0].until("the pause", |_| is_paused(&job));
    for instance in instances {
        instance.stop();
    }
    let mut restarted = job.start(&url);
    job.run("status").assert_prints(&["committed no inbox record", "aftercommit consumer resume"]);
    job.run("inbox list --state unfinished").expect_prints(0, &["unfinished"]);
    assert_eq!(application.requests(), ["a"]);

    let url = job.database.clone();
    application.deploy(move |id| commit(&url, id));
    job.run("consumer resume").expect(0);
    restarted.until_logged("applied 1,");
    assert_eq!((application.requests().len(), effects(&job).len()), (2, 1));
}

on_databases!(responses_decide_and_commits_are_verified, missing_record_pauses_until_an_operator_resumes);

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
    let job = job(Some(node.url()), &application, "");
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
}
