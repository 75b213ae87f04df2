//! Builds commands for the operator to paste into a shell.

use aftercommit_diagnostics::shell_quote;

/// An `aftercommit outbox` command. It repeats `--schema`, because otherwise it could affect another service's events.
pub(crate) fn outbox(schema: Option<&str>, words: &str) -> String {
    let (verb, rest) = words.split_once(' ').unwrap_or((words, ""));
    let schema = schema.map(|name| format!(" --schema {}", shell_quote(name))).unwrap_or_default();
    let space = if rest.is_empty() { "" } else { " " };
    format!("`aftercommit outbox {verb}{schema}{space}{rest}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_for_the_same_schema() {
        assert_eq!(outbox(None, "list"), "`aftercommit outbox list`");
        assert_eq!(outbox(Some("shop"), "list"), "`aftercommit outbox list --schema shop`");
        let quoted = "`aftercommit outbox list --schema 'my shop' --status failed`";
        assert_eq!(outbox(Some("my shop"), "list --status failed"), quoted);
    }
}
