//! The tests that run on Kafka, Pulsar and RocketMQ, with PostgreSQL. [`suite!`] instantiates them for one broker.

use std::cell::OnceCell;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use crate::crash::{EXPECTED, assert_fails_by, log_summary, logs};
use crate::database::Database;
use crate::frozen::{AT_ONCE, Proxy, assert_all_listed, interrupted};
use crate::interrupted::{ends_cleanly, wait_for_crash};
use crate::role::Suspended;
use crate::run::{Ended, Home};

/// What differs between the brokers.
pub(crate) trait Broker {
    const NAME: &str;
    /// Whether the runs of one test may overlap.
    const CONCURRENT: bool;
    /// How the cleanup commands begin.
    const TOOL: &str = Self::NAME;
    /// The number of names that [`left`](Self::left) returns during a run.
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
    fn left(topic: &str, run: &str) -> Vec<String>;

    /// Runs the cleanup commands that a run through proxy 0 printed.
    fn clean_up(commands: &[&str], run: &str);

    fn check_versions(client: &str, broker: &str);
}

/// Declares the shared tests for `$broker`. `$frozen` names the test with a frozen broker.
macro_rules! suite {
    ($broker:ident, $frozen:ident) => {
        crate::suite::suite!(@tests $broker:
            the_figures_and_the_lines_are_those_of_the_experiment
            ten_runs_have_one_log_on_either_database
            the_card_says_what_is_known_of_client_and_server
            each_counter_experiment_fails_by_what_it_breaks
            the_demonstration_does_the_same
        );

        mod interrupted {
            use super::$broker;

            crate::suite::suite!(@tests $broker: ctrl_c_leaves_nothing a_second_ctrl_c_ends_it_at_once);

            #[test]
            fn $frozen() {
                crate::suite::printed_commands_remove_what_is_left::<$broker>();
            }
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

fn lab<B: Broker>(home: &Home, broker: &str, database: &Database, more: &[&str]) -> Ended {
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
    let schemas = database.left();
    schemas.first().map(|schema| schema.strip_prefix("aftercommit_lab_").unwrap().to_owned())
}

fn assert_no_secret<B: Broker>(output: &str) {
    assert!(B::secret().is_none_or(|secret| !output.contains(&secret)), "the secret leaked: {output}");
}

pub(crate) fn the_figures_and_the_lines_are_those_of_the_experiment<B: Broker>() {
    let (home, database) = (Home::new(), Database::new());
    let (ended, run) = thread::scope(|scope| {
        let ended = scope.spawn(|| lab::<B>(&home, &B::default_url(), &database, &[]));
        let mut run = None;
        while run.is_none() && !ended.is_finished() {
            thread::sleep(Duration::from_millis(50));
            run = run_in(&database);
        }
        (ended.join().unwrap().expect(0), run.unwrap())
    });
    assert_eq!(ended.lines("[assert]"), EXPECTED);
    let expected = [
        "[producer] mid-1 - - confirmed",
        "[producer] mid-2 - - confirmed",
        "[producer] mid-3 - - confirmed",
        "[consumer] mid-1 1 FIRST received",
        "[consumer] mid-1 1 FIRST business_committed",
        "[consumer] mid-1 1 FIRST crash_injected",
        "[lab] mid-1 - - snapshot",
        "[consumer] mid-1 1 AGAIN received",
        "[consumer] mid-1 1 AGAIN duplicate_skipped",
        "[consumer] mid-1 1 AGAIN done",
        "[consumer] mid-2 1 FIRST received",
        "[consumer] mid-2 1 FIRST business_committed",
        "[consumer] mid-2 1 FIRST done",
        "[consumer] mid-3 1 FIRST received",
        "[consumer] mid-3 1 FIRST business_committed",
        "[consumer] mid-3 1 FIRST done",
        "[lab] mid-1 - - snapshot",
        "[lab] mid-2 - - snapshot",
        "[lab] mid-3 - - snapshot",
    ];
    let [first, again] = B::REDELIVERED;
    assert_eq!(
        log_summary(&ended),
        expected.map(|line| line.replace("FIRST", first).replace("AGAIN", again))
    );
    let first = ended.lines("[producer]")[0];
    assert!(first.contains(&format!(" product={} ", B::NAME)), "{first}");
    assert!(first.contains(" destination=orders.crash routingKey=- "), "{first}");
    assert_eq!([B::left("orders.crash", &run), database.left()].concat(), [""; 0], "left behind");
    assert_no_secret::<B>(&ended.all());
    home.assert_clean();
}

pub(crate) fn ten_runs_have_one_log_on_either_database<B: Broker>() {
    let (home, database, url) = (Home::new(), Database::new(), B::url());
    let three_runs = || {
        for _ in 0..3 {
            lab::<B>(&home, &url, &database, &["--out", "runs"]).expect(0);
        }
    };
    run_all::<B>(&[&three_runs, &three_runs, &three_runs]);
    home.run(&["lab", B::NAME, "consumer-crash", "--broker", &url, "--out", "runs"]).expect(0);
    let logs = logs(&home.path("runs"));
    assert_eq!(logs.len(), 10);
    assert!(logs.iter().all(|log| *log == logs[0]), "the logs differ");
    home.assert_clean();
}

pub(crate) fn the_card_says_what_is_known_of_client_and_server<B: Broker>() {
    let (home, database) = (Home::new(), Database::new());
    let card = lab::<B>(&home, &B::url(), &database, &["--json"]).expect(0).json();
    let component = |path: &str| card.at(&format!("/components/{path}")).as_str().unwrap();
    assert_eq!(card.at("/figures/queueDepthAfter"), 0);
    assert_eq!(component("brokerClient/sha256").len(), 64);
    B::check_versions(component("brokerClient/version"), component("broker/version"));
}

pub(crate) fn each_counter_experiment_fails_by_what_it_breaks<B: Broker>() {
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
        let (ended, mut failed) =
            (lab::<B>(&home, &url, &database, &["--counter", name]).expect(1), failed.to_vec());
        // The crashed process may have prefetched the next message, which a broker with a flag then reports.
        if ended.all().contains("redelivered=true") {
            failed.retain(|figure| *figure != "redeliveredCount");
        }
        assert_fails_by(&ended, &failed);
    };
    let confirm_first = || counter("confirm-first", &lost);
    let two_transactions = || counter("two-transactions", &twice);
    run_all::<B>(&[&confirm_first, &two_transactions, &|| counter("no-inbox", &unrecorded)]);
    assert_eq!(database.left(), [""; 0], "left behind");
    home.assert_clean();
}

pub(crate) fn the_demonstration_does_the_same<B: Broker>() {
    let (home, database, broker) = (Home::new(), Database::new(), B::url());
    let commit_first = || {
        let ended = home.run(&["demo", "--json", "--broker", &broker, "--database", &database.url()]);
        crate::demo::check(&ended.expect(0), 1);
    };
    let confirm_first = || {
        let ended =
            home.run(&["demo", "--order", "confirm-first", "--broker", &broker, "--seed", "226"]).expect(1);
        assert!(ended.lines("lost")[0].split_whitespace().nth(1) == Some("4"), "{}", ended.all());
    };
    run_all::<B>(&[&commit_first, &confirm_first]);
    assert_eq!(database.left(), [""; 0], "left behind");
    home.assert_clean();
}

pub(crate) fn ctrl_c_leaves_nothing<B: Broker>() {
    let (home, database) = (Home::new(), Database::new());
    // The first query can take seconds, during which the run might finish.
    B::left("orders.demo", "none");
    let command = home.command(&["demo", "--broker", &B::interrupted_url(), "--database", &database.url()]);
    let (child, steps) = wait_for_crash(1, command, &|| !database.left().is_empty());
    let suspended = Suspended::new(&child);
    let run = run_in(&database).unwrap();
    assert_eq!(B::left("orders.demo", &run).len(), B::RESOURCES);
    drop(suspended);
    ends_cleanly(child, steps, &[Signal::INT]);
    assert_eq!([B::left("orders.demo", &run), database.left()].concat(), [""; 0], "left behind");
    home.assert_clean();
}

/// Freezes the broker and interrupts the demo `times` times. Returns its stderr, how long it took to exit, and its run id.
fn frozen<B: Broker>(proxy: usize, times: u8, database: &Database) -> (String, Duration, String) {
    let (between, broker) = B::proxy(proxy);
    let run = OnceCell::new();
    let started = || run_in(database).is_some_and(|found| run.set(found).is_ok());
    let (stderr, took) = interrupted(times, &broker, &database.url(), &started, &between);
    assert_no_secret::<B>(&stderr);
    let run = run.into_inner().unwrap();
    let left = B::left("orders.demo", &run);
    assert_eq!(left.len(), B::RESOURCES, "{left:?}");
    assert_all_listed(&stderr, &left, [between.port; 2]);
    (stderr, took, run)
}

pub(crate) fn printed_commands_remove_what_is_left<B: Broker>() {
    let database = Database::new();
    let (stderr, _, run) = frozen::<B>(0, 1, &database);
    assert_eq!(database.left(), [""; 0], "the schema should be removed");
    let commands = stderr.lines().filter_map(|line| line.split("remove it with: ").nth(1));
    B::clean_up(&commands.filter(|command| command.starts_with(B::TOOL)).collect::<Vec<_>>(), &run);
    assert_eq!(B::left("orders.demo", &run), [""; 0]);
}

pub(crate) fn a_second_ctrl_c_ends_it_at_once<B: Broker>() {
    let (_, took, _) = frozen::<B>(1, 2, &Database::new());
    assert!(took < AT_ONCE, "{took:?}");
}
