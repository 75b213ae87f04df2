//! The tests that run on Kafka, Pulsar and RocketMQ, with PostgreSQL. [`suite!`] instantiates them for one broker.

use std::cell::OnceCell;
use std::thread;
use std::time::Duration;

use aftercommit_conformance::proxy::Proxy;
use rustix::process::Signal;

use crate::crash::{EXPECTED, assert_failed_assertions, assert_log, ten_identical_logs};
use crate::database::Database;
use crate::frozen::{IMMEDIATE_EXIT, assert_all_listed, interrupted};
use crate::interrupted::{assert_exits_cleanly, wait_for_crash};
use crate::role::Suspended;
use crate::run::{Home, Output};

/// What differs between the brokers.
pub(crate) trait Broker {
    const NAME: &str;
    /// Whether the runs of one test may overlap.
    const CONCURRENT: bool;
    /// How the cleanup commands begin.
    const TOOL: &str = Self::NAME;
    /// The number of names that [`resources`](Self::resources) returns during a run.
    const RESOURCES: usize = 3;
    /// How the log flags a first delivery and a redelivery. An offset cannot tell which messages the crashed process had.
    const REDELIVERED: [&str; 2] = ["unknown"; 2];

    fn url() -> String;

    /// A URL without tuning.
    fn default_url() -> String {
        Self::url()
    }

    /// A URL for runs whose figures are not checked.
    fn interrupted_url() -> String {
        Self::url()
    }

    /// A credential that must not appear in any output.
    fn secret() -> Option<String> {
        None
    }

    /// The proxy with this number, and a URL that connects through it.
    fn proxy(number: usize) -> (Proxy, String);

    /// The topics and groups of a run that exist on the broker.
    fn resources(topic: &str, run: &str) -> Vec<String>;

    /// Runs the cleanup commands that a run through proxy 0 printed.
    fn clean_up(commands: &[&str], run: &str);

    fn check_versions(client: &str, broker: &str);
}

/// Declares the shared tests for `$broker`.
macro_rules! suite {
    ($broker:ident) => {
        crate::suite::suite!(@tests $broker:
            lab_prints_the_expected_assertions_and_log
            ten_runs_have_identical_logs_on_either_database
            report_includes_the_client_and_server_versions
            each_counter_experiment_fails_the_expected_assertions
            demo_loses_orders_only_with_confirm_first
        );

        mod interrupted {
            use super::$broker;

            crate::suite::suite!(@tests $broker:
                ctrl_c_removes_all_resources
                second_ctrl_c_exits_immediately
                printed_commands_remove_a_frozen_brokers_leftovers
            );
        }
    };
    (@tests $broker:ident: $($name:ident)*) => {$(
        #[test]
        fn $name() {
            crate::suite::$name::<$broker>();
        }
    )*};
}
pub(crate) use suite;

fn lab<B: Broker>(home: &Home, broker: &str, database: &Database, more: &[&str]) -> Output {
    let database = database.url();
    let arguments = ["lab", B::NAME, "consumer-crash", "--broker", broker, "--database", &database];
    home.run(&[&arguments[..], more].concat())
}

/// Runs all jobs, concurrently if the broker allows it.
fn run_all<B: Broker>(jobs: &[&(dyn Fn() + Sync)]) {
    thread::scope(|scope| {
        for job in jobs {
            if B::CONCURRENT { drop(scope.spawn(job)) } else { job() }
        }
    });
}

/// The id of the run that has created its schema in this database, if any.
fn run_in(database: &Database) -> Option<String> {
    let schemas = database.schemas();
    schemas.first().map(|schema| schema.strip_prefix("aftercommit_lab_").unwrap().to_owned())
}

fn assert_no_secret<B: Broker>(output: &str) {
    assert!(B::secret().is_none_or(|secret| !output.contains(&secret)), "the secret leaked: {output}");
}

pub(crate) fn lab_prints_the_expected_assertions_and_log<B: Broker>() {
    let (home, database) = (Home::new(), Database::new());
    let (output, run) = thread::scope(|scope| {
        let lab_thread = scope.spawn(|| lab::<B>(&home, &B::default_url(), &database, &[]));
        let mut run = None;
        while run.is_none() && !lab_thread.is_finished() {
            thread::sleep(Duration::from_millis(50));
            run = run_in(&database);
        }
        (lab_thread.join().unwrap().expect(0), run.unwrap())
    });
    assert_eq!(output.lines("[assert]"), EXPECTED);
    assert_log(&output, B::REDELIVERED);
    let first = output.lines("[producer]")[0];
    assert!(first.contains(&format!(" product={} ", B::NAME)), "{first}");
    assert!(first.contains(" destination=orders.crash routingKey=- "), "{first}");
    assert_eq!([B::resources("orders.crash", &run), database.schemas()].concat(), [""; 0], "left behind");
    assert_no_secret::<B>(&output.all());
    home.assert_clean();
}

pub(crate) fn ten_runs_have_identical_logs_on_either_database<B: Broker>() {
    let (home, database, url) = (Home::new(), Database::new(), B::url());
    let three_runs = || {
        for _ in 0..3 {
            lab::<B>(&home, &url, &database, &["--out", "runs"]).expect(0);
        }
    };
    run_all::<B>(&[&three_runs, &three_runs, &three_runs]);
    home.run(&["lab", B::NAME, "consumer-crash", "--broker", &url, "--out", "runs"]).expect(0);
    ten_identical_logs(&home);
    home.assert_clean();
}

pub(crate) fn report_includes_the_client_and_server_versions<B: Broker>() {
    let (home, database) = (Home::new(), Database::new());
    let card = lab::<B>(&home, &B::url(), &database, &["--json"]).expect(0).json();
    let component = |path: &str| card.at(&format!("/components/{path}")).as_str().unwrap();
    assert_eq!(card.at("/figures/queueDepthAfter"), 0);
    assert_eq!(component("brokerClient/sha256").len(), 64);
    B::check_versions(component("brokerClient/version"), component("broker/version"));
}

pub(crate) fn each_counter_experiment_fails_the_expected_assertions<B: Broker>() {
    let (home, database, url) = (Home::new(), Database::new(), B::url());
    let lost = [
        "crashAfterBusinessCommit",
        "receivedTotal",
        // The crashed process acknowledged the only message that it logged as received.
        "redeliveredCount",
        "duplicatesObserved",
        "business_rows",
        "processed_rows",
    ];
    let twice = ["duplicatesObserved", "duplicatesApplied", "business_rows"];
    let unrecorded = [&twice[..], &["processed_rows"]].concat();
    let counter = |name: &str, failed: &[&str]| {
        let (output, mut failed) =
            (lab::<B>(&home, &url, &database, &["--counter", name]).expect(1), failed.to_vec());
        // The crashed process may have prefetched the next message, which a broker with a flag then reports.
        if output.all().contains("redelivered=true") {
            failed.retain(|figure| *figure != "redeliveredCount");
        }
        assert_failed_assertions(&output, &failed);
    };
    let confirm_first = || counter("confirm-first", &lost);
    let two_transactions = || counter("two-transactions", &twice);
    run_all::<B>(&[&confirm_first, &two_transactions, &|| counter("no-inbox", &unrecorded)]);
    assert_eq!(database.schemas(), [""; 0], "left behind");
    home.assert_clean();
}

pub(crate) fn demo_loses_orders_only_with_confirm_first<B: Broker>() {
    let (home, database, broker) = (Home::new(), Database::new(), B::url());
    let commit_first = || {
        let output = home.run(&["demo", "--json", "--broker", &broker, "--database", &database.url()]);
        crate::demo::check(&output.expect(0), 1);
    };
    let confirm_first = || {
        let output =
            home.run(&["demo", "--order", "confirm-first", "--broker", &broker, "--seed", "226"]).expect(1);
        assert!(output.lines("lost")[0].split_whitespace().nth(1) == Some("4"), "{}", output.all());
    };
    run_all::<B>(&[&commit_first, &confirm_first]);
    assert_eq!(database.schemas(), [""; 0], "left behind");
    home.assert_clean();
}

pub(crate) fn ctrl_c_removes_all_resources<B: Broker>() {
    let (home, database) = (Home::new(), Database::new());
    // The first query can take seconds, during which the run might finish.
    B::resources("orders.demo", "none");
    let command = home.command(&["demo", "--broker", &B::interrupted_url(), "--database", &database.url()]);
    let (child, steps) = wait_for_crash(1, command, &|| !database.schemas().is_empty());
    let suspended = Suspended::new(&child);
    let run = run_in(&database).unwrap();
    assert_eq!(B::resources("orders.demo", &run).len(), B::RESOURCES);
    drop(suspended);
    assert_exits_cleanly(child, steps, &[Signal::INT]);
    assert_eq!([B::resources("orders.demo", &run), database.schemas()].concat(), [""; 0], "left behind");
    home.assert_clean();
}

/// Freezes the broker and interrupts the demo `times` times. Returns its stderr, how long it took to exit, and its run id.
fn frozen<B: Broker>(proxy: usize, times: u8, database: &Database) -> (String, Duration, String) {
    let (frozen_proxy, broker) = B::proxy(proxy);
    let run = OnceCell::new();
    let started = || run_in(database).is_some_and(|found| run.set(found).is_ok());
    let (stderr, took) = interrupted(times, &broker, &database.url(), &started, &frozen_proxy);
    assert_no_secret::<B>(&stderr);
    let run = run.into_inner().unwrap();
    let left = B::resources("orders.demo", &run);
    assert_eq!(left.len(), B::RESOURCES, "{left:?}");
    assert_all_listed(&stderr, &left, [frozen_proxy.addr().port(); 2]);
    (stderr, took, run)
}

pub(crate) fn printed_commands_remove_a_frozen_brokers_leftovers<B: Broker>() {
    let database = Database::new();
    let (stderr, _, run) = frozen::<B>(0, 1, &database);
    assert_eq!(database.schemas(), [""; 0], "the schema should be removed");
    let commands = stderr.lines().filter_map(|line| line.split("remove it with: ").nth(1));
    B::clean_up(&commands.filter(|command| command.starts_with(B::TOOL)).collect::<Vec<_>>(), &run);
    assert_eq!(B::resources("orders.demo", &run), [""; 0]);
}

pub(crate) fn second_ctrl_c_exits_immediately<B: Broker>() {
    let (_, took, _) = frozen::<B>(1, 2, &Database::new());
    assert!(took < IMMEDIATE_EXIT, "{took:?}");
}
