//! The `demo` command.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};

use crate::role::{read_until, signal_role};
use crate::run::{Home, Output};

/// Checks the figures that hold on every broker.
pub(crate) fn check(output: &Output, seed: u64) {
    let figures = output.json();
    let number = |name| figures.number(name);
    assert_eq!((number("publishedTotal"), number("uniqueMessageIds")), (1200, 1000));
    assert_eq!((number("business_rows"), number("duplicatesApplied"), number("lost")), (1000, 0, 0));
    assert_eq!((number("crashes"), number("seed"), number("queueDepthAfter")), (4, seed, 0));
    // Each crash between commit and acknowledgement adds a duplicate to the 200 that were published.
    assert!(number("duplicatesObserved") >= 203, "{}", output.all());
    assert!(number("redeliveredCount") >= 4, "{}", output.all());
    assert!(number("receivedTotal") >= 1204, "{}", output.all());
    assert!(figures.text("verdict").starts_with("the guarantee held"), "{}", output.all());
    assert_eq!(output.err.matches("exit code 137; started again").count(), 4, "{}", output.err);
    assert_eq!(output.err.matches("between commit and acknowledgement").count(), 3, "{}", output.err);
}

#[test]
fn demo_needs_no_server_and_a_seed_reproduces_its_crashes() {
    let home = Home::new();
    let crashes = |seed: &str| {
        let output = home.run(&["demo", "--json", "--seed", seed]).expect(0);
        check(&output, seed.parse().unwrap());
        output.err.lines().filter(|line| line.starts_with("crash ")).map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(crashes("7"), crashes("7"));
    home.assert_clean();
}

/// Three figures and the duration vary with the number of deliveries in flight at each crash.
#[test]
fn readme_matches_the_demo_output() {
    let readme = include_str!("../../../../README.md");
    let shown = readme.split("\n```text\n").find(|block| block.starts_with("published"));
    let shown = shown.and_then(|block| block.split("```").next()).unwrap();
    let printed = Home::new().run(&["demo"]).expect(0).out;
    let varies = |line: &str| {
        ["received", "redelivered", "duplicates", "the guarantee"].iter().any(|word| line.starts_with(word))
    };
    let words = |line: &str| -> Vec<String> {
        let is_fixed = |word: &&str| !varies(line) || !word.contains(|c: char| c.is_ascii_digit());
        line.split_whitespace().filter(is_fixed).map(str::to_owned).collect()
    };
    let lines = |text: &str| text.lines().map(words).collect::<Vec<_>>();
    assert_eq!(lines(shown), lines(&printed));
}

#[test]
fn confirm_first_loses_orders_and_reports_the_violation() {
    let home = Home::new();
    // With this seed, a naive choice would put all four crashes on duplicated orders.
    let output = home.run(&["demo", "--order", "confirm-first", "--seed", "226"]).expect(1);
    assert!(output.out.contains("the guarantee was violated: "), "{}", output.all());
    let lost = output.lines("lost")[0].split_whitespace().nth(1).unwrap().parse::<u64>().unwrap();
    assert_eq!(lost, 4, "each crash should lose one order: {}", output.all());
    home.assert_clean();
}

#[test]
fn progress_is_reported_while_a_child_process_is_frozen() {
    let home = Home::new();
    let mut child = home.command(&["demo"]).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut steps = BufReader::new(child.stderr.take().unwrap());
    let mut stderr = String::new();
    let mut until = |text: &str| {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !stderr.contains(text) {
            assert!(Instant::now() < deadline, "not printed within two minutes: {text}\n{stderr}");
            assert!(steps.read_line(&mut stderr).unwrap() > 0, "exited early: {stderr}");
        }
    };
    until("crash 4");
    let role = signal_role(&home, &child, Signal::STOP);
    until("still draining the queue after ");
    kill_process(role, Signal::CONT).unwrap();
    steps.read_to_string(&mut stderr).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0), "{stderr}");
}

/// Unhandled messages are still queued, so the run proves nothing about the guarantee.
#[test]
fn externally_killed_child_is_not_reported_as_a_violation() {
    for (step, expected) in
        [("publishing", "the producer was killed"), ("crash 4", "draining the queue was killed")]
    {
        let home = Home::new();
        let mut command = home.command(&["demo", "--json"]);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut steps = BufReader::new(child.stderr.take().unwrap());
        let mut err = String::new();
        read_until(&mut steps, &mut err, step);
        signal_role(&home, &child, Signal::KILL);
        steps.read_to_string(&mut err).unwrap();
        let output = child.wait_with_output().unwrap();
        let out = String::from_utf8(output.stdout).unwrap();
        let output = Output { code: output.status.code().unwrap(), out, err }.expect(3);
        let error = output.json().text("error").to_owned();
        assert!(error.contains(expected) && error.ends_with("killed externally by signal 9"), "{error}");
        home.assert_clean();
    }
}

#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
#[test]
fn demo_passes_on_rabbitmq_and_postgres() {
    let (home, servers) = (Home::new(), crate::servers::Servers::new());
    let (broker, database) = (servers.broker(), servers.database());
    let output = home.run(&["demo", "--json", "--broker", &broker, "--database", &database]).expect(0);
    check(&output, 1);
    servers.assert_clean();
    home.assert_clean();
}
