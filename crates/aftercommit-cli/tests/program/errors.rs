//! Errors name the cause and the fix, and never show a password.

use crate::run::{Ended, Home};

pub(crate) fn fails(arguments: &[&str], code: i32, expected: &[&str]) -> Ended {
    let home = Home::new();
    let ended = home.run(arguments).expect(code);
    for text in expected {
        assert!(ended.err.contains(text), "no {text:?} in\n{}", ended.all());
    }
    assert!(!ended.all().contains("secret") && !ended.all().contains("cargo xtask"), "{}", ended.all());
    home.assert_clean();
    ended
}

#[test]
fn a_wrong_command_line_is_2() {
    fails(&["demo", "--seed", "many"], 2, &["--seed"]);
    fails(&["lab", "rabbitmq", "nothing"], 2, &["consumer-crash"]);
    fails(
        &["demo", "--broker", "nats://u:secret@h"],
        2,
        &["\"nats\"", "amqp, amqps, kafka, kafkas, pulsar, pulsar+ssl, sqlqueue"],
    );
    fails(&["demo", "--broker", "u:secret"], 2, &["unsupported broker URL scheme \"u\""]);
    fails(&["demo", "--broker", "memory:"], 2, &["cannot be shared between processes"]);
    fails(
        &["lab", "rabbitmq", "consumer-crash", "--broker", "sqlqueue:"],
        2,
        &["must begin with amqp: or amqps:"],
    );
    fails(
        &["lab", "pulsar", "consumer-crash", "--broker", "kafka://u:secret@h"],
        2,
        &["must begin with pulsar: or pulsar+ssl:"],
    );
}

#[cfg(all(feature = "sqlqueue", feature = "sqlite"))]
#[test]
fn files_of_ones_own_are_refused() {
    fails(&["demo", "--broker", "sqlqueue:mine.db"], 2, &["write sqlqueue: without a path"]);
    fails(&["demo", "--database", "sqlite:mine.db"], 2, &["write sqlite: without a path"]);
    fails(
        &["demo", "--database", "oracle://u:secret@h/d"],
        2,
        &["expected one of postgres, postgresql, mysql, mariadb, sqlite"],
    );
}

#[cfg(all(feature = "rabbitmq", feature = "sqlite"))]
#[test]
fn a_missing_broker_is_named() {
    let unused = xtask::ports::reserve().unwrap();
    let port = unused.get();
    let broker = format!("amqp://user:secret@127.0.0.1:{port}");
    let place = format!("127.0.0.1:{port}");
    let expected = ["cannot be reached", place.as_str(), "check that the server is running"];
    fails(&["lab", "rabbitmq", "consumer-crash", "--broker", &broker], 3, &expected);
    fails(&["demo", "--broker", &broker], 3, &expected);
    let ended =
        fails(&["dlq", "list", "--broker", &broker, "--source", "s", "--consumer", "c"], 3, &expected[1..]);
    assert_eq!(ended.err.matches("Connection refused").count(), 1, "{}", ended.all());
}

#[cfg(all(feature = "sqlqueue", feature = "postgres"))]
#[test]
fn a_missing_database_is_named() {
    let unused = xtask::ports::reserve().unwrap();
    let port = unused.get();
    let database = format!("postgres://user:secret@127.0.0.1:{port}/shop");
    let place = format!("PostgreSQL at 127.0.0.1:{port} cannot be reached");
    let expected = [place.as_str(), "check that the server is running"];
    fails(&["demo", "--database", &database], 3, &expected);
    fails(&["migrate", "--database", &database], 3, &expected);
}

#[cfg(all(feature = "sqlqueue", feature = "postgres"))]
#[test]
fn a_database_that_refuses_says_why() {
    let url = xtask::services::postgres::url().unwrap();
    let database = format!("{}/no_such_database", &url[..url.rfind('/').unwrap()]);
    // The newline shows that the driver's "at line N" is not appended.
    fails(
        &["demo", "--database", &database],
        3,
        &["refused access: database \"no_such_database\" does not exist\n"],
    );
}

/// Neither error shows any part of the password.
#[cfg(all(feature = "rabbitmq", feature = "postgres"))]
#[test]
fn a_url_that_cannot_be_understood_is_2_and_says_what_is_encoded() {
    let encoded = ["/ is written %2F", "@ is %40", ": is %3A", "# is %23"];
    for scheme in ["amqp", "postgres"] {
        let option = if scheme == "amqp" { "--broker" } else { "--database" };
        for password in ["se/cret", "1/secret", "se#cret", "1?secret"] {
            let ended = fails(&["demo", option, &format!("{scheme}://u:{password}@h/d")], 2, &encoded);
            assert!(!ended.err.contains("cret") && ended.err.contains(option), "{}", ended.all());
        }
        fails(&["demo", option, &format!("{scheme}://u:secret@h:port/d")], 2, &encoded);
        fails(&["demo", option, &format!("{scheme}://u:p@h/d?sslmod=secret")], 2, &["\"sslmod\"", option]);
        fails(&["demo", option, ""], 2, &["is empty"]);
    }
    fails(&["migrate", "--database", "postgres://u:se/cret@h/d"], 2, &encoded);
    fails(&["migrate", "--database", "postgres://u:p@h/d?sslmod=secret"], 2, &["\"sslmod\""]);
}

#[cfg(not(feature = "rabbitmq"))]
#[test]
fn a_missing_product_names_its_feature() {
    let expected = ["rabbitmq is not in this build", "--features rabbitmq"];
    fails(&["lab", "rabbitmq", "consumer-crash"], 3, &expected);
    fails(&["demo", "--broker", "amqp://u:secret@h"], 3, &expected);
}

#[cfg(not(feature = "pulsar"))]
#[test]
fn a_build_without_pulsar_names_its_feature() {
    let expected = ["pulsar is not in this build", "--features pulsar"];
    fails(&["lab", "pulsar", "consumer-crash"], 3, &expected);
    fails(&["demo", "--broker", "pulsar+ssl://h?token=secret"], 3, &expected);
}

#[cfg(not(feature = "postgres"))]
#[test]
fn a_missing_database_names_its_feature() {
    let expected = ["postgres is not in this build", "--features postgres"];
    fails(&["demo", "--database", "postgres://u:secret@h/d"], 3, &expected);
    fails(&["migrate", "--database", "postgres://u:secret@h/d"], 3, &expected);
}

#[cfg(not(any(feature = "rabbitmq", feature = "postgres")))]
#[test]
fn all_that_a_build_lacks_is_named_at_once() {
    let urls = ["--broker", "amqp://u:secret@h", "--database", "postgres://u:secret@h/d"];
    let ended = fails(
        &[&["demo", "--json"], &urls[..]].concat(),
        3,
        &["rabbitmq and postgres are not in this build", "--features rabbitmq,postgres"],
    );
    assert!(ended.json().text("remedy").contains("--features rabbitmq,postgres"), "{}", ended.all());
}

#[test]
fn the_part_of_a_process_cannot_be_typed() {
    fails(&["role"], 3, &["this is started by the lab"]);
}

#[test]
fn help_and_completions_know_every_command() {
    let home = Home::new();
    let help = home.run(&["--help"]).expect(0).out;
    let completions = home.run(&["completions", "bash"]).expect(0).out;
    for command in ["demo", "lab", "migrate", "relay", "dlq", "completions"] {
        assert!(help.contains(command) && completions.contains(command), "{command}");
    }
    assert!(help.contains("Exit codes:"), "{help}");
    assert!(home.run(&["lab", "--help"]).expect(0).out.contains("Examples:"));
}

/// A failed write is an error and not a panic. A closed pipe is not an error.
#[test]
fn an_output_that_cannot_be_written_is_said() {
    let home = Home::new();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let ended = home.command(&["completions", "bash"]).stdout(full).output().unwrap();
    let stderr = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(3), "{stderr}");
    assert!(stderr.contains("failed to write to stdout"), "{stderr}");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ended = home.command(&["completions", "bash"]).stdout(writer).output().unwrap();
    assert_eq!(ended.status.code(), Some(0), "{}", String::from_utf8_lossy(&ended.stderr));
}

/// clap's default message would only mention invalid digits.
#[test]
fn a_seed_that_is_none_says_what_one_is() {
    for seed in ["--seed=-1", "--seed=1.5", "--seed=", "--seed=99999999999999999999"] {
        fails(&["demo", seed], 2, &["a whole number from 0 to 18446744073709551615"]);
    }
    fails(&["demo", "--seed", "-1"], 2, &["a whole number from 0 to 18446744073709551615"]);
}

#[test]
fn a_failure_is_one_json_object_too() {
    let check = |arguments: &[&str], code: i32, expected: &str| {
        let object = fails(arguments, code, &[expected]).json();
        assert!(object.text("error").contains(expected), "{}", object.text("error"));
        assert_eq!(object.number("exitCode"), u64::try_from(code).unwrap());
        assert!(!object.text("remedy").is_empty());
    };
    check(&["demo", "--json", "--seed", "many"], 2, "a whole number");
    check(&["demo", "--nothing", "--json"], 2, "--nothing");
    check(&["lab", "sqlqueue", "--json"], 2, "<EXPERIMENT>");
    check(&["demo", "--json", "--broker", "nats://u:secret@h"], 2, "\"nats\"");
    #[cfg(all(feature = "sqlqueue", feature = "sqlite"))]
    check(&["lab", "sqlqueue", "consumer-crash", "--json", "--out", "/proc/self"], 3, "/proc/self");
}

#[cfg(all(feature = "sqlqueue", feature = "sqlite"))]
#[test]
fn a_folder_that_cannot_be_written_is_found_before_the_run() {
    let home = Home::new();
    // The output folder exists, but a file takes the place of the experiment's subfolder.
    std::fs::create_dir(home.path("runs")).unwrap();
    std::fs::write(home.path("runs/sqlqueue-sqlite-consumer-crash"), "").unwrap();
    for out in ["runs", "/proc/self"] {
        let ended = home.run(&["lab", "sqlqueue", "consumer-crash", "--out", out]).expect(3);
        let place = format!("cannot write to the run archive {out}/sqlqueue-sqlite-consumer-crash");
        assert!(ended.out.is_empty() && ended.err.contains(&place), "{}", ended.all());
        assert!(ended.err.contains("--out DIR"), "{}", ended.all());
    }
    home.run(&["lab", "sqlqueue", "consumer-crash", "--out", "other"]).expect(0);
    let stored = std::fs::read_dir(home.path("other/sqlqueue-sqlite-consumer-crash")).unwrap();
    assert_eq!(stored.count(), 1, "the write probe should be removed");
    home.assert_clean();
}

#[cfg(all(feature = "sqlqueue", feature = "sqlite"))]
#[test]
fn a_folder_that_cannot_be_made_is_found_before_the_run() {
    let home = Home::new();
    std::fs::write(home.path("file"), "").unwrap();
    let ended = home.run(&["lab", "sqlqueue", "consumer-crash", "--out", "file/runs"]).expect(3);
    assert!(ended.out.is_empty() && ended.err.contains("file/runs"), "{}", ended.all());
}

/// The default build needs only a C compiler, and includes no test harness.
#[test]
fn the_default_build_has_no_client_of_a_server() {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["tree", "--package", "aftercommit-cli", "--edges", "normal,build", "--prefix", "none"]);
    cargo.args(["--format", "{p} {f}"]);
    let tree = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let tree = String::from_utf8(tree.stdout).unwrap();
    let conformance = tree.lines().find(|line| line.starts_with("aftercommit-conformance ")).unwrap();
    assert!(!conformance.contains("suites"), "the conformance suites would be built: {conformance}");
    let packages: Vec<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(packages.contains(&"libsqlite3-sys"), "{tree}");
    for client in
        ["lapin", "rdkafka", "pulsar", "tonic", "sqlx-postgres", "sqlx-mysql", "ring", "libtest-mimic"]
    {
        assert!(!packages.contains(&client), "{client} would be built");
    }
}
