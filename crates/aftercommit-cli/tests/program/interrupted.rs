//! An interrupted run leaves no process, queue, schema or file behind.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStderr, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::role::Suspended;
use crate::run::Home;
use crate::servers::Servers;

/// Starts the demo and waits for crash `number`, after which another consumer is running.
fn after_crash(number: u8, home: &Home, servers: &Servers) -> (Child, BufReader<ChildStderr>) {
    let (broker, database) = (servers.broker(), servers.database());
    // The test runner may ignore signals, as under `nohup` or in a background job.
    let mut command = home.command_of("env");
    command.arg("--default-signal=HUP,INT,QUIT,TERM").arg(home.command(&[]).get_program());
    command.args(["demo", "--broker", &broker, "--database", &database]);
    wait_for_crash(number, command, &|| servers.resources().len() >= 3)
}

pub(crate) fn wait_for_crash(
    number: u8,
    mut command: Command,
    resources_exist: &dyn Fn() -> bool,
) -> (Child, BufReader<ChildStderr>) {
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut steps = BufReader::new(child.stderr.take().unwrap());
    let mut stderr = String::new();
    while !stderr.lines().last().is_some_and(|line| line.starts_with(&format!("crash {number}"))) {
        let read = steps.read_line(&mut stderr).unwrap();
        assert!(read > 0, "exited early; if a server is missing: `cargo xtask services up`\n{stderr}");
    }
    // Suspend the run, which could otherwise finish while the servers respond.
    let suspended = Suspended::new(&child);
    assert!(resources_exist(), "the run's resources should exist while it runs");
    drop(suspended);
    (child, steps)
}

pub(crate) fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_raw(child.id().try_into().unwrap()).unwrap(), signal).unwrap();
}

#[test]
fn ctrl_c_removes_all_resources() {
    interrupted_by(Signal::INT);
}

#[test]
fn sigterm_removes_all_resources() {
    interrupted_by(Signal::TERM);
}

/// Ctrl-\\ in a terminal.
#[test]
fn sigquit_removes_all_resources() {
    interrupted_by(Signal::QUIT);
}

/// The terminal is closed.
#[test]
fn sighup_removes_all_resources() {
    interrupted_by(Signal::HUP);
}

/// As under `nohup`.
#[test]
fn ignored_sighup_does_not_interrupt_the_run() {
    let (home, servers) = (Home::new(), Servers::new());
    let (broker, database) = (servers.broker(), servers.database());
    let program = home.command(&[]).get_program().to_owned();
    let mut command = home.command_of("sh");
    command.args(["-c", "trap '' HUP; exec \"$0\" demo --broker \"$1\" --database \"$2\""]);
    command.arg(program).args([&broker, &database]);
    let (mut child, mut steps) = wait_for_crash(1, command, &|| servers.resources().len() >= 3);
    signal(&child, Signal::HUP);
    let mut rest = String::new();
    steps.read_to_string(&mut rest).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(0), "{rest}");
    assert!(rest.contains("drained"), "{rest}");
    servers.assert_clean();
}

/// `timeout` signals the program and then its group.
#[test]
fn consecutive_signals_count_as_one_on_servers() {
    interrupted_by_all(&[Signal::TERM, Signal::INT, Signal::QUIT]);
}

#[test]
fn consecutive_signals_count_as_one_on_files() {
    let home = Home::new();
    let (child, steps) = wait_for_crash(1, home.command(&["demo"]), &|| true);
    assert_exits_cleanly(child, steps, &[Signal::TERM, Signal::INT]);
    home.assert_clean();
}

fn interrupted_by(kind: Signal) {
    interrupted_by_all(&[kind]);
}

pub(crate) fn assert_exits_cleanly(mut child: Child, mut steps: BufReader<ChildStderr>, signals: &[Signal]) {
    // Suspend the run so that the signals arrive together; a second apart, they would count as two.
    let suspended = Suspended::new(&child);
    signals.iter().for_each(|kind| signal(&child, *kind));
    drop(suspended);
    let mut rest = String::new();
    steps.read_to_string(&mut rest).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130), "{rest}");
    let again = rest.contains("interrupted again") || rest.contains("left behind");
    assert!(rest.contains("interrupted") && !again, "{rest}");
}

fn interrupted_by_all(signals: &[Signal]) {
    let (home, servers) = (Home::new(), Servers::new());
    let (child, steps) = after_crash(1, &home, &servers);
    assert_exits_cleanly(child, steps, signals);
    servers.assert_clean();
    home.assert_clean();
}

/// Nothing can clean up after SIGKILL, but the consumer detects that its parent has exited.
#[test]
fn sigkill_leaves_no_child_process() {
    let (home, servers) = (Home::new(), Servers::new());
    // The last consumer, which would not exit by itself.
    let (mut child, _steps) = after_crash(4, &home, &servers);
    signal(&child, Signal::KILL);
    child.wait().unwrap();
    let end = Instant::now() + Duration::from_secs(30);
    while !home.processes().is_empty() {
        assert!(Instant::now() < end, "still running: {:?}", home.processes());
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// As in `aftercommit lab … | head -1`, the run still cleans up.
#[test]
fn closed_stdout_does_not_prevent_cleanup() {
    let (home, servers) = (Home::new(), Servers::new());
    let broker = servers.broker();
    let mut command = home.command(&["lab", "rabbitmq", "consumer-crash", "--broker", &broker]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    drop(child.stdout.take());
    assert_eq!(child.wait().unwrap().code(), Some(0));
    servers.assert_clean();
    home.assert_clean();
}
