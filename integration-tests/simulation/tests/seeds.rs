//! The quick tier's seeds, and the program's own guarantees.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::process::Command;

fn simulate(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_simulate")).args(arguments).output().unwrap();
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn fixed_seeds_cover_every_mechanism_and_pass() {
    let (code, output) = simulate(&["--quick"]);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains(" seeds, 0 failed;"), "{output}");
}

#[test]
fn seed_gives_the_same_trace_alone_and_in_a_list() {
    let trace = |seeds| simulate(&["--seed", seeds, "--trace"]).1;
    let (first, second) = (trace("50,122"), trace("50") + &trace("122"));
    assert!(first.lines().count() > 2000, "{first}");
    assert_eq!(first.lines().zip(second.lines()).find(|(first, second)| first != second), None);
    assert_eq!(first.len(), second.len());
}

#[test]
fn invalid_arguments_are_refused() {
    for arguments in
        [&["--seeds", "0"][..], &["--seed", "1", "--seeds", "2"], &["--trace"], &["--seed", "one"]]
    {
        assert_eq!(simulate(arguments), (Some(2), String::new()), "{arguments:?}");
    }
}
