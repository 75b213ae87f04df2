//! Checks the manual against the code: everything that it links to, names or quotes must exist.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod blocks;
mod commands;
mod links;
mod names;
mod pages;
mod structure;

use pages::{Page, pages, released_pages, root};

const CONSUMER: &str = "examples/examples/consumer.rs";

#[test]
fn readme_quotes_the_consumer_byte_for_byte_in_25_lines() {
    let code = std::fs::read_to_string(root().join(CONSUMER)).unwrap();
    let readme = Page::read("README.md");
    let blocks = readme.blocks("rust");
    assert_eq!(blocks, [code.as_str()], "README.md has one block of Rust, and it is {CONSUMER}");
    assert!(code.lines().count() <= 25, "{} lines", code.lines().count());
}

#[test]
fn getting_started_page_quotes_the_tested_program() {
    let code = std::fs::read_to_string(root().join("examples/getting-started/main.rs")).unwrap();
    assert_eq!(Page::read("docs/tutorial/getting-started.md").blocks("rust").join("\n"), code);
}

#[test]
fn webhook_page_quotes_the_tested_program() {
    let code = std::fs::read_to_string(root().join("examples/examples/webhook.rs")).unwrap();
    assert_eq!(Page::read("docs/guides/webhooks.md").blocks("rust"), [code.as_str()]);
}

#[test]
fn relative_links_resolve() {
    let (found, broken) = links::check(&pages());
    assert!(found > 30, "found only {found} links; has the notation changed?");
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn commands_exist() {
    let (found, errors) = commands::check(&pages());
    assert!(found > 10, "found only {found} commands; has the notation changed?");
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn released_installation_commands_name_existing_features() {
    let (found, errors) = commands::check(&released_pages());
    assert!(found > 0, "found no commands; has the notation changed?");
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn cited_conformance_tests_exist() {
    let (found, missing) = names::conformance_tests(&pages());
    assert!(found > 25, "found only {found} tests; has the notation changed?");
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn documented_metrics_match_the_code() {
    let (code, manual) = names::metrics(&Page::read("docs/reference/metrics.md"));
    assert!(code.len() > 10, "{code:?}");
    assert_eq!(code, manual);
}

/// A code span that ends in `.rs`, or names a file in a top-level folder, is a path, or the end of one, in the checkout.
#[test]
fn cited_source_files_exist() {
    let pages = pages();
    let (found, missing) = names::source_files(&pages);
    assert!(found > 10, "only {found} source files: are they still written like this?");
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Without features, the examples need only a C compiler.
#[test]
fn examples_build_no_server_client_by_default() {
    let mut cargo = std::process::Command::new(env!("CARGO"));
    cargo.args([
        "tree",
        "--package",
        "aftercommit-examples",
        "--edges",
        "normal,dev,build",
        "--prefix",
        "none",
    ]);
    let tree = cargo.current_dir(root()).output().unwrap();
    let tree = String::from_utf8(tree.stdout).unwrap();
    let packages: Vec<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(packages.contains(&"libsqlite3-sys"), "{tree}");
    for client in ["lapin", "rdkafka", "pulsar", "tonic", "sqlx-postgres", "sqlx-mysql", "ring"] {
        assert!(!packages.contains(&client), "{client} would be built");
    }
}

/// Anyone could register the project's name with a registry or a code host.
#[test]
fn installation_uses_only_the_clone() {
    let is_installation = |line: &&str| {
        line.starts_with("aftercommit = ") || line.contains("cargo install") || line.contains("cargo add")
    };
    for page in ["README.md", "docs/reference/cli.md", "docs/tutorial/getting-started.md"].map(Page::read) {
        let lines: Vec<_> = page.text.lines().filter(is_installation).collect();
        let is_local = |line: &&str| line.contains("{ path = ") || line.contains(" --path ");
        assert!(!lines.is_empty() && lines.iter().all(is_local), "{}: {lines:?}", page.path);
    }
}

#[test]
fn state_table_matches_the_enum() {
    let (page, code) =
        (Page::read("docs/internals/architecture.md"), Page::read("crates/aftercommit-inbox/src/decide.rs"));
    let names = |text: &str| {
        let first_words =
            text.lines().filter_map(|line| line.trim().split(|c: char| !c.is_alphabetic()).next());
        std::collections::BTreeSet::from_iter(
            first_words.filter(|word| word.starts_with(char::is_uppercase)).map(str::to_owned),
        )
    };
    let variants = names(code.text.split_once("enum State {").unwrap().1.split_once("\n}").unwrap().0);
    assert!(variants.contains("Queued"));
    let table = page.text.split_once("\n| State |").unwrap().1.split_once("\n\n").unwrap().0;
    let rows = Vec::from_iter(table.lines().filter_map(|row| row.strip_prefix("| `")));
    assert_eq!(names(&rows.join("\n")), variants);
}
