//! The Python and Node packages, on their real interpreters and with this build of the program.

mod example;
mod through_kills;

use std::fs;
use std::path::Path;

use aftercommit::core::driver::handling::Cause;
use aftercommit::core::{ConsumerName, MessageId};
use aftercommit::{Destination, Message};
use rustix::process::{Pid, Signal, kill_process};
use test_servers::ports::reserve;

use self::example::{Example, Language};
use crate::run::Output;
use crate::service::{get, query, until};

#[test]
fn python_passes_its_own_tests() {
    let example = Example::new(Language::Python);
    let mut pytest = example.interpreter();
    pytest.args(["-m", "pytest", "--quiet", "--tb=short", "-p", "no:cacheprovider"]);
    Output::of(pytest.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/tests"))).expect(0);
}

#[test]
fn node_passes_its_own_tests() {
    let example = Example::new(Language::Node);
    let output =
        Output::of(example.interpreter().args(["--test", "--test-concurrency=1", "tests/*.test.ts"]));
    assert!(output.code == 0 && output.out.contains("drizzle-kit"), "{}{}", output.out, output.err);
}

#[test]
fn shared_cases_have_the_event_ids_of_the_library() {
    let cases = include_str!("../../package-cases.json");
    for (id, key) in [("order-1", "a"), ("0198c0de-1234-7000-8000-000000000000", "b")] {
        let cause = Cause::transaction(&ConsumerName::new("single").unwrap(), &MessageId::new(id).unwrap());
        let destination = Destination::new("jobs").with_routing_key("job.done");
        let event = Message::default().with_type("job.done").with_aggregate_id(key);
        for _ in 0..2 {
            let expected = format!("{} {key}", cause.next_event_id(&destination, &event));
            assert!(cases.contains(&expected), "{expected}");
        }
    }
}

/// An orphan that has exited stays a zombie where the first process reaps none.
fn has_exited(process: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", process.as_raw_pid())).unwrap_or_default();
    status.is_empty() || status.contains("State:\tZ")
}

fn example_runs_and_its_processes_end_together(language: Language) {
    let example = Example::new(language);
    assert!(example.source().lines().count() < 50);
    let mut worker = example.spawn(example.interpreter().arg(example.file()));
    worker.until_logged("shipping: applied 3,");
    let program = worker.children()[0];
    worker.stop();
    assert!(has_exited(program));
    assert_eq!(
        query(&example.database(), "SELECT CAST(order_id AS text) FROM parcels ORDER BY 1"),
        ["1", "2", "3"]
    );
    assert_eq!(fs::read_dir(example.home.path("tmp")).unwrap().count(), 0);

    let port = reserve().unwrap();
    let address = format!("127.0.0.1:{}", port.get());
    let mut worker = example.spawn(&mut example.command(&["worker", "--listen", &address]));
    worker.until("readiness", |_| get(&address, "/readyz").0 == 200);
    let program = worker.children()[0];
    worker.signal(Signal::KILL);
    until("the program's exit", || has_exited(program));

    let mut worker = example.worker();
    kill_process(worker.children()[0], Signal::KILL).unwrap();
    assert_eq!(worker.exit_code(), Some(137));
}

#[test]
fn python_example_runs_and_its_processes_end_together() {
    example_runs_and_its_processes_end_together(Language::Python);
}

#[test]
fn node_example_runs_and_its_processes_end_together() {
    example_runs_and_its_processes_end_together(Language::Node);
}

/// The producer of a new event type is deployed before the worker that handles it.
fn undeclared_type_waits_for_its_handler(language: Language) {
    let example = Example::new(language);
    example.create_tables();
    example.replace("\"stock.reserved\"", "\"stock.noted\"");
    let mut outdated = example.worker();
    example.replace("\"stock.noted\"", "\"stock.reserved\"");
    let payload = format!(r#"{{"{}": 7}}"#, example.id_field());
    example.write_configs();
    example.publish("shipping", "stock.reserved", &payload);
    outdated.until_logged("dead-lettered 1");
    outdated.stop();
    example.worker().until("the parcel", |_| example.count("parcels") == 1);
}

#[test]
fn python_undeclared_type_waits_for_its_handler() {
    undeclared_type_waits_for_its_handler(Language::Python);
}

#[test]
fn node_undeclared_type_waits_for_its_handler() {
    undeclared_type_waits_for_its_handler(Language::Node);
}

#[test]
fn readme_shows_the_python_example() {
    let readme = include_str!("../../../../README.md");
    let block = readme.split_once("```python\n").unwrap().1.split_once("```").unwrap().0;
    let example = include_str!("../../../../examples/python/app.py");
    assert!(block.split("\n\n\n").all(|part| example.contains(part)));
}
