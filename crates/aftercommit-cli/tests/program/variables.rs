//! Environment variables.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::run::{Home, Output};

fn run(home: &Home, arguments: &[&str], variables: &[(&str, &OsStr)]) -> Output {
    Output::of(home.command(arguments).envs(variables.iter().copied()))
}

/// The value is not visible on the command line.
#[test]
fn error_names_the_variable() {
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
        let output = run(&home, &["demo"], &[(variable, value)]).expect(code);
        assert!(output.err.contains(variable) && !output.err.contains("secret"), "{}", output.all());
    }
    let url = OsStr::new("oracle://u:secret@h/d");
    run(&home, &["migrate"], &[("AFTERCOMMIT_DATABASE_URL", url)])
        .expect_stderr(2, "AFTERCOMMIT_DATABASE_URL");
    // An option overrides the variable, and the error names the option.
    let arguments = ["demo", "--broker", "nats://h"];
    let output = run(&home, &arguments, &[("AFTERCOMMIT_BROKER_URL", url)]).expect(2);
    assert!(output.err.contains("--broker: ") && !output.err.contains("AFTERCOMMIT"), "{}", output.all());
}

#[test]
fn empty_variable_counts_as_unset() {
    let home = Home::new();
    let empty = OsStr::new("");
    let urls = ["AFTERCOMMIT_BROKER_URL", "AFTERCOMMIT_DATABASE_URL"].map(|name| (name, empty));
    run(&home, &["demo"], &urls).expect(0);
    run(&home, &["lab", "sqlqueue", "consumer-crash"], &[("XDG_DATA_HOME", empty)])
        .expect_stderr(0, ".local/share/aftercommit/lab");
    let before = std::fs::read_dir(home.path("")).unwrap().count();
    run(&home, &["demo"], &[("TMPDIR", empty), ("RUST_LOG", empty)]).expect(0);
    assert_eq!(std::fs::read_dir(home.path("")).unwrap().count(), before);
}

/// SQLite needs a UTF-8 path; a run on servers needs no file.
#[test]
fn tmpdir_that_is_unusable_is_named() {
    let home = Home::new();
    let name = OsStr::from_bytes(b"caf\xe9");
    let folder = home.path("").join(name);
    std::fs::create_dir(&folder).unwrap();
    let output = run(&home, &["demo"], &[("TMPDIR", folder.as_os_str())]).expect(2);
    assert!(output.err.contains("not UTF-8") && output.err.contains("TMPDIR"), "{}", output.all());
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0, "left behind");
    run(&home, &["demo"], &[("TMPDIR", OsStr::new("/nowhere/at/all"))])
        .expect_stderr(3, "/nowhere/at/all (from TMPDIR)");
    #[cfg(all(feature = "rabbitmq", feature = "postgres"))]
    {
        let servers = crate::servers::Servers::new();
        let (broker, database) = (servers.broker(), servers.database());
        let arguments = ["demo", "--broker", &broker, "--database", &database];
        run(&home, &arguments, &[("TMPDIR", folder.as_os_str())]).expect(0);
    }
}

/// Special characters in the path must not be read as URL syntax.
#[test]
fn tmpdir_may_contain_special_characters() {
    let home = Home::new();
    let folder = home.path("a?b=c&d%20e#f g");
    std::fs::create_dir(&folder).unwrap();
    run(&home, &["demo"], &[("TMPDIR", folder.as_os_str())]).expect(0);
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0, "left behind");
}

#[test]
fn invalid_log_filter_is_reported_once() {
    let home = Home::new();
    let output = run(&home, &["completions", "bash"], &[("RUST_LOG", OsStr::new("a=b=c"))]).expect(0);
    assert_eq!(output.err.matches("RUST_LOG").count(), 2, "expected the name and an example: {}", output.err);
}
