//! Errors name the cause and the fix, and never show a password.

use crate::run::{Home, Output};

pub(crate) fn fails(arguments: &[&str], code: i32, expected: &[&str]) -> Output {
    let home = Home::new();
    let output = home.run(arguments).expect(code);
    for text in expected {
        assert!(output.err.contains(text), "no {text:?} in\n{}", output.all());
    }
    assert!(!output.all().contains("secret") && !output.all().contains("cargo xtask"), "{}", output.all());
    home.assert_clean();
    output
}

#[test]
fn invalid_command_line_exits_with_2() {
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

#[test]
fn demo_refuses_file_paths_and_unknown_database_schemes() {
    fails(&["demo", "--broker", "sqlqueue:mine.db"], 2, &["write sqlqueue: without a path"]);
    fails(&["demo", "--database", "sqlite:mine.db"], 2, &["write sqlite: without a path"]);
    fails(
        &["demo", "--database", "oracle://u:secret@h/d"],
        2,
        &["expected one of postgres, postgresql, mysql, mariadb, sqlite"],
    );
}

#[cfg(feature = "rabbitmq")]
#[test]
fn unreachable_broker_is_named() {
    let unused = test_servers::ports::reserve().unwrap();
    let port = unused.get();
    let broker = format!("amqp://user:secret@127.0.0.1:{port}");
    let location = format!("127.0.0.1:{port}");
    let expected = ["cannot be reached", location.as_str(), "check that the server is running"];
    fails(&["lab", "rabbitmq", "consumer-crash", "--broker", &broker], 3, &expected);
    fails(&["demo", "--broker", &broker], 3, &expected);
    let output =
        fails(&["dlq", "list", "--broker", &broker, "--source", "s", "--consumer", "c"], 3, &expected[1..]);
    assert_eq!(output.err.matches("Connection refused").count(), 1, "{}", output.all());
}

#[cfg(feature = "postgres")]
#[test]
fn unreachable_database_is_named() {
    let unused = test_servers::ports::reserve().unwrap();
    let port = unused.get();
    let database = format!("postgres://user:secret@127.0.0.1:{port}/shop");
    let location = format!("PostgreSQL at 127.0.0.1:{port} cannot be reached");
    let expected = [location.as_str(), "check that the server is running"];
    fails(&["demo", "--database", &database], 3, &expected);
    fails(&["migrate", "--database", &database], 3, &expected);
}

#[cfg(feature = "postgres")]
#[test]
fn refused_database_access_includes_the_reason() {
    let url = test_servers::services::postgres::url().unwrap();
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
fn malformed_url_exits_with_2_and_explains_percent_encoding() {
    let encoded = ["/ is written %2F", "@ is %40", ": is %3A", "# is %23"];
    for scheme in ["amqp", "postgres"] {
        let option = if scheme == "amqp" { "--broker" } else { "--database" };
        for password in ["se/cret", "1/secret", "se#cret", "1?secret"] {
            let output = fails(&["demo", option, &format!("{scheme}://u:{password}@h/d")], 2, &encoded);
            assert!(!output.err.contains("cret") && output.err.contains(option), "{}", output.all());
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
fn build_without_rabbitmq_names_its_feature() {
    let expected = ["rabbitmq is not in this build", "--features rabbitmq"];
    fails(&["lab", "rabbitmq", "consumer-crash"], 3, &expected);
    fails(&["demo", "--broker", "amqp://u:secret@h"], 3, &expected);
}

#[cfg(not(feature = "pulsar"))]
#[test]
fn build_without_pulsar_names_its_feature() {
    let expected = ["pulsar is not in this build", "--features pulsar"];
    fails(&["lab", "pulsar", "consumer-crash"], 3, &expected);
    fails(&["demo", "--broker", "pulsar+ssl://h?token=secret"], 3, &expected);
}

#[cfg(not(feature = "postgres"))]
#[test]
fn build_without_postgres_names_its_feature() {
    let expected = ["postgres is not in this build", "--features postgres"];
    fails(&["demo", "--database", "postgres://u:secret@h/d"], 3, &expected);
    fails(&["migrate", "--database", "postgres://u:secret@h/d"], 3, &expected);
}

#[cfg(not(any(feature = "rabbitmq", feature = "postgres")))]
#[test]
fn all_missing_features_are_named_in_one_error() {
    let urls = ["--broker", "amqp://u:secret@h", "--database", "postgres://u:secret@h/d"];
    let output = fails(
        &[&["demo", "--json"], &urls[..]].concat(),
        3,
        &["rabbitmq and postgres are not in this build", "--features rabbitmq,postgres"],
    );
    assert!(output.json().text("remedy").contains("--features rabbitmq,postgres"), "{}", output.all());
}

#[test]
fn role_command_refuses_direct_invocation() {
    fails(&["role"], 3, &["this is started by the lab"]);
}

#[test]
fn help_and_completions_list_the_commands() {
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
fn failed_stdout_write_is_reported_unless_the_pipe_is_closed() {
    let home = Home::new();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let output = home.command(&["completions", "bash"]).stdout(full).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(3), "{stderr}");
    assert!(stderr.contains("failed to write to stdout"), "{stderr}");
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let output = home.command(&["completions", "bash"]).stdout(writer).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
}

/// clap's default message would only mention invalid digits.
#[test]
fn invalid_seed_error_names_the_accepted_values() {
    for seed in ["--seed=-1", "--seed=1.5", "--seed=", "--seed=99999999999999999999"] {
        fails(&["demo", seed], 2, &["a whole number from 0 to 18446744073709551615"]);
    }
    fails(&["demo", "--seed", "-1"], 2, &["a whole number from 0 to 18446744073709551615"]);
}

#[test]
fn json_flag_prints_an_error_as_one_object() {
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
    check(&["lab", "sqlqueue", "consumer-crash", "--json", "--out", "/proc/self"], 3, "/proc/self");
}

#[test]
fn unwritable_output_folder_is_detected_before_the_run() {
    let home = Home::new();
    // The output folder exists, but a file has the name of the experiment's subfolder.
    std::fs::create_dir(home.path("runs")).unwrap();
    home.write("runs/sqlqueue-sqlite-consumer-crash", "");
    for out in ["runs", "/proc/self"] {
        let output = home.run(&["lab", "sqlqueue", "consumer-crash", "--out", out]).expect(3);
        let location = format!("cannot write to the run archive {out}/sqlqueue-sqlite-consumer-crash");
        assert!(output.out.is_empty() && output.err.contains(&location), "{}", output.all());
        assert!(output.err.contains("--out DIR"), "{}", output.all());
    }
    home.run(&["lab", "sqlqueue", "consumer-crash", "--out", "other"]).expect(0);
    let stored = std::fs::read_dir(home.path("other/sqlqueue-sqlite-consumer-crash")).unwrap();
    assert_eq!(stored.count(), 1, "the write probe should be removed");
    home.assert_clean();
}

#[test]
fn uncreatable_output_folder_is_detected_before_the_run() {
    let home = Home::new();
    home.write("file", "");
    let output = home.run(&["lab", "sqlqueue", "consumer-crash", "--out", "file/runs"]).expect(3);
    assert!(output.out.is_empty() && output.err.contains("file/runs"), "{}", output.all());
}

/// The default build needs only a C compiler, and includes no test harness.
#[test]
fn default_build_has_no_server_client() {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args(["tree", "--package", "aftercommit-cli", "--edges", "normal,build", "--prefix", "none"]);
    let tree = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    let tree = String::from_utf8(tree.stdout).unwrap();
    let packages: Vec<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(packages.contains(&"libsqlite3-sys"), "{tree}");
    for client in [
        "lapin",
        "rdkafka",
        "pulsar",
        "tonic",
        "sqlx-postgres",
        "sqlx-mysql",
        "ring",
        "libtest-mimic",
        "aftercommit-conformance",
    ] {
        assert!(!packages.contains(&client), "{client} would be built");
    }
}
