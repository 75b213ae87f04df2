//! An interrupted run leaves no process, queue, schema or file behind.

use std::io::{BufReader, Read as _};
use std::process::{Child, ChildStderr, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::role::{Suspended, read_until};
use crate::run::Home;
use crate::servers::Servers;
use crate::service::eventually_within;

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
    read_until(&mut steps, &mut String::new(), &format!("crash {number}"));
    // Suspend the run, which could otherwise finish while the servers respond.
    let suspended = Suspended::new(&child);
    assert!(resources_exist(), "the run's resources should exist while it runs");
    drop(suspended);
    (child, steps)
}

pub(crate) fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

#[test]
fn ctrl_c_removes_all_resources() {
    interrupted_by(&[Signal::INT]);
}

#[test]
fn sigterm_removes_all_resources() {
    interrupted_by(&[Signal::TERM]);
}

/// Ctrl-\\ in a terminal.
#[test]
fn sigquit_removes_all_resources() {
    interrupted_by(&[Signal::QUIT]);
}

/// The terminal is closed.
#[test]
fn sighup_removes_all_resources() {
    interrupted_by(&[Signal::HUP]);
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
    interrupted_by(&[Signal::TERM, Signal::INT, Signal::QUIT]);
}

#[test]
fn consecutive_signals_count_as_one_on_files() {
    let home = Home::new();
    let (child, steps) = wait_for_crash(1, home.command(&["demo"]), &|| true);
    assert_exits_cleanly(child, steps, &[Signal::TERM, Signal::INT]);
    home.assert_clean();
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

fn interrupted_by(signals: &[Signal]) {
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
    assert!(eventually_within(30, || home.processes().is_empty()), "still running: {:?}", home.processes());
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
