use clap::CommandFactory;

use super::*;

#[test]
fn the_command_line_contradicts_itself_nowhere() {
    Args::command().debug_assert();
}

/// As a shell has them: what stands in double quotes is one.
fn words(line: &str) -> Vec<String> {
    let parts = line.split('"').enumerate().flat_map(|(index, part)| {
        let is_quoted = index % 2 == 1;
        if is_quoted { vec![part] } else { part.split(' ').filter(|word| !word.is_empty()).collect() }
    });
    parts.map(str::to_owned).collect()
}

/// Every command but the hidden one has examples, and they can be typed.
#[test]
fn the_examples_of_the_help_are_understood() {
    let mut seen = 0;
    let root = Args::command();
    let of_operators = ["dlq", "outbox", "inbox"]
        .into_iter()
        .flat_map(|name| root.find_subcommand(name).unwrap().get_subcommands());
    for command in root.get_subcommands().filter(|command| !command.is_hide_set()).chain(of_operators) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let examples: Vec<_> = help.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        assert!(!examples.is_empty(), "{} has no example", command.get_name());
        for example in examples {
            let parsed = Args::try_parse_from(words(example.split(" > ").next().unwrap_or_default()));
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
            seen += 1;
        }
    }
    assert!(seen >= 28, "{seen}");
}

#[test]
fn urls_do_not_show() {
    let words =
        ["aftercommit", "demo", "--broker", "amqp://u:secret@h", "--database", "postgres://u:secret@h"];
    let shown = format!("{:?}", Args::try_parse_from(words).unwrap());
    assert!(!shown.contains("secret"), "{shown}");
}

/// What the book tells a reader to type is understood.
#[test]
fn the_commands_of_the_book_are_understood() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let pages = ["README.md", "docs/lab.md", "docs/operating.md", "docs/outbox.md", "docs/retention.md"];
    let pages = pages.map(|page| std::fs::read_to_string(root.join(page)).unwrap());
    // Built by the reader, or already there. The dependency line of a manifest is no command.
    let ours = |line: &&str| {
        ["cargo run -p aftercommit-cli ", "aftercommit "].iter().any(|start| line.starts_with(start))
            && !line.starts_with("aftercommit = ")
    };
    let commands: Vec<_> = pages.iter().flat_map(|page| page.lines()).filter(ours).collect();
    assert!(commands.len() >= 9, "only {commands:?}: are they still written like this?");
    for command in commands {
        let said = command
            .split_once(" -- ")
            .map_or_else(|| command.trim_start_matches("aftercommit "), |(_, words)| words);
        let parsed = Args::try_parse_from(std::iter::once("aftercommit".to_owned()).chain(words(said)));
        assert!(parsed.is_ok(), "{command}: {}", parsed.unwrap_err());
    }
}
