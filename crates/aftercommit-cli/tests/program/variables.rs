//! Environment variables.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::run::{Ended, Home};

fn run(home: &Home, arguments: &[&str], variables: &[(&str, &OsStr)]) -> Ended {
    let mut command = home.command(arguments);
    let ended = command.envs(variables.iter().copied()).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Ended { code: ended.status.code().unwrap(), out: text(ended.stdout), err: text(ended.stderr) }
}

/// The value is not visible on the command line.
#[test]
fn an_error_names_the_variable() {
    let home = Home::new();
    for (variable, value, code) in [
        ("AFTERCOMMIT_BROKER_URL", OsStr::new("nats://u:secret@h"), 2),
        ("AFTERCOMMIT_DATABASE_URL", OsStr::new("oracle://u:secret@h/d"), 2),
        ("AFTERCOMMIT_BROKER_URL", OsStr::from_bytes(b"amqp://\xff"), 2),
        #[cfg(feature = "rabbitmq")]
        ("AFTERCOMMIT_BROKER_URL", OsStr::new("amqp://u:secret@127.0.0.1:1"), 3),
        #[cfg(feature = "postgres")]
        ("AFTERCOMMIT_DATABASE_URL", OsStr::new("postgres://u:secret@127.0.0.1:1/d"), 3),
    ] {
        let ended = run(&home, &["demo"], &[(variable, value)]).expect(code);
        assert!(ended.err.contains(variable) && !ended.err.contains("secret"), "{}", ended.all());
    }
    let url = OsStr::new("oracle://u:secret@h/d");
    let ended = run(&home, &["migrate"], &[("AFTERCOMMIT_DATABASE_URL", url)]).expect(2);
    assert!(ended.err.contains("AFTERCOMMIT_DATABASE_URL"), "{}", ended.all());
    // An option overrides the variable, and the error names the option.
    let arguments = ["demo", "--broker", "nats://h"];
    let ended = run(&home, &arguments, &[("AFTERCOMMIT_BROKER_URL", url)]).expect(2);
    assert!(ended.err.contains("--broker: ") && !ended.err.contains("AFTERCOMMIT"), "{}", ended.all());
}

#[cfg(all(feature = "sqlqueue", feature = "sqlite"))]
#[test]
fn an_empty_variable_counts_as_none() {
    let home = Home::new();
    let empty = OsStr::new("");
    let urls = ["AFTERCOMMIT_BROKER_URL", "AFTERCOMMIT_DATABASE_URL"].map(|name| (name, empty));
    run(&home, &["demo"], &urls).expect(0);
    let ended = run(&home, &["lab", "sqlqueue", "consumer-crash"], &[("XDG_DATA_HOME", empty)]).expect(0);
    assert!(ended.err.contains(".local/share/aftercommit/lab"), "{}", ended.all());
    let before = std::fs::read_dir(home.path("")).unwrap().count();
    run(&home, &["demo"], &[("TMPDIR", empty), ("RUST_LOG", empty)]).expect(0);
    assert_eq!(std::fs::read_dir(home.path("")).unwrap().count(), before);
}

/// SQLite needs a UTF-8 path; a run on servers needs no file.
#[cfg(all(feature = "sqlqueue", feature = "sqlite"))]
#[test]
fn a_folder_for_temporary_files_that_cannot_be_used_is_named() {
    let home = Home::new();
    let name = OsStr::from_bytes(b"caf\xe9");
    let folder = home.path("").join(name);
    std::fs::create_dir(&folder).unwrap();
    let ended = run(&home, &["demo"], &[("TMPDIR", folder.as_os_str())]).expect(2);
    assert!(ended.err.contains("not UTF-8") && ended.err.contains("TMPDIR"), "{}", ended.all());
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0, "left behind");
    let ended = run(&home, &["demo"], &[("TMPDIR", OsStr::new("/nowhere/at/all"))]).expect(3);
    assert!(ended.err.contains("/nowhere/at/all (from TMPDIR)"), "{}", ended.all());
    #[cfg(all(feature = "rabbitmq", feature = "postgres"))]
    {
        let servers = crate::servers::Servers::new();
        let (broker, database) = (servers.broker(), servers.database());
        let arguments = ["demo", "--broker", &broker, "--database", &database];
        run(&home, &arguments, &[("TMPDIR", folder.as_os_str())]).expect(0);
    }
}

/// Special characters in the path must not be read as URL syntax.
#[cfg(all(feature = "sqlqueue", feature = "sqlite"))]
#[test]
fn a_folder_for_temporary_files_may_have_any_name() {
    let home = Home::new();
    let folder = home.path("a?b=c&d%20e#f g");
    std::fs::create_dir(&folder).unwrap();
    run(&home, &["demo"], &[("TMPDIR", folder.as_os_str())]).expect(0);
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0, "left behind");
}

#[test]
fn a_log_filter_that_is_not_understood_is_said_once() {
    let home = Home::new();
    let ended = run(&home, &["completions", "bash"], &[("RUST_LOG", OsStr::new("a=b=c"))]).expect(0);
    assert_eq!(ended.err.matches("RUST_LOG").count(), 2, "expected the name and an example: {}", ended.err);
}
