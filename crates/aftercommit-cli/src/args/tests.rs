use clap::CommandFactory;

use super::*;

#[test]
fn command_line_definition_is_consistent() {
    Args::command().debug_assert();
}

/// Splits a line like a shell: text in double quotes is one word.
fn words(line: &str) -> Vec<String> {
    let parts = line.split('"').enumerate().flat_map(|(index, part)| {
        let is_quoted = index % 2 == 1;
        if is_quoted { vec![part] } else { part.split(' ').filter(|word| !word.is_empty()).collect() }
    });
    parts.map(str::to_owned).collect()
}

/// Every visible command has examples, and they parse.
#[test]
fn help_examples_parse() {
    let mut seen = 0;
    let root = Args::command();
    let subcommands = ["dlq", "outbox", "inbox", "mirror"]
        .into_iter()
        .flat_map(|name| root.find_subcommand(name).unwrap().get_subcommands());
    for command in root.get_subcommands().filter(|command| !command.is_hide_set()).chain(subcommands) {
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
fn commands_share_their_options_for_config_files_and_ids() {
    let (mut commands, mut seen) = (vec![Args::command()], 0);
    while let Some(command) = commands.pop() {
        let name = command.get_name();
        let option = |long| command.get_arguments().find(|it| it.get_long() == Some(long));
        for url in ["broker", "database"].into_iter().filter_map(option) {
            let config = option("config").unwrap_or_else(|| panic!("{name} lacks --config"));
            let excludes = |a, b| command.get_arg_conflicts_with(a).contains(&b);
            assert!(!url.is_required_set() && !excludes(url, config) && !excludes(config, url), "{name}");
            seen += 1;
        }
        for id in command.get_positionals().filter(|it| it.get_id().as_str().ends_with("id")) {
            assert!(id.is_hide_set() && option("id").is_some(), "{name} must take its id as --id");
        }
        commands.extend(command.get_subcommands().cloned());
    }
    assert!(seen >= 45, "{seen}");
}

#[test]
fn debug_output_hides_url_passwords() {
    let words =
        ["aftercommit", "demo", "--broker", "amqp://u:secret@h", "--database", "postgres://u:secret@h"];
    let shown = format!("{:?}", Args::try_parse_from(words).unwrap());
    assert!(!shown.contains("secret"), "{shown}");
}

#[test]
fn relay_help_states_the_order_without_a_sequence() {
    let help = Args::try_parse_from(["aftercommit", "relay", "--help"]).unwrap_err().to_string();
    assert!(help.contains("without a `sequence` are published in insertion order"), "{help}");
}

#[test]
fn no_help_text_refers_to_the_repository() {
    let mut commands = vec![Args::command()];
    while let Some(mut command) = commands.pop() {
        let help = command.render_long_help().to_string();
        assert!(!help.contains("xtask"), "{help}");
        commands.extend(command.get_subcommands().cloned());
    }
}

/// Every command line in a `console` block of the manual parses.
#[test]
fn documented_commands_parse() {
    let blocks = crate::manual::blocks("console");
    let blocks = Vec::from_iter(blocks.iter().map(|(_, block)| block.replace("\\\n", " ")));
    let is_own = |line: &&str| {
        ["cargo run -p aftercommit-cli ", "aftercommit "].iter().any(|start| line.starts_with(start))
    };
    let commands: Vec<_> = blocks.iter().flat_map(|block| block.lines()).filter(is_own).collect();
    assert!(commands.len() >= 9, "found only {commands:?}; has the notation changed?");
    for command in commands {
        let arguments = command
            .split_once(" -- ")
            .map_or_else(|| command.trim_start_matches("aftercommit "), |(_, words)| words);
        let arguments =
            words(arguments).into_iter().take_while(|word| !["#", ">", "|", "&"].contains(&&**word));
        let parsed = Args::try_parse_from(std::iter::once("aftercommit".to_owned()).chain(arguments));
        assert!(parsed.is_ok(), "{command}: {}", parsed.unwrap_err());
    }
}
