//! Builds commands for the operator to paste into a shell.

use aftercommit_diagnostics::shell_quote;

use crate::args::StoreArgs;

/// An `aftercommit outbox` command. It repeats `--schema` and `--table-prefix`, because otherwise it could affect another
/// service's events.
pub(crate) fn outbox(store: &StoreArgs, words: &str) -> String {
    let (verb, rest) = words.split_once(' ').unwrap_or((words, ""));
    let options = [("--schema", &store.schema), ("--table-prefix", &store.table_prefix)].into_iter();
    let options: String = options
        .filter_map(|(name, value)| Some(format!(" {name} {}", shell_quote(value.as_ref()?))))
        .collect();
    let space = if rest.is_empty() { "" } else { " " };
    format!("`aftercommit outbox {verb}{options}{space}{rest}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_command_repeats_the_schema() {
        assert_eq!(outbox(&StoreArgs::default(), "list"), "`aftercommit outbox list`");
        assert_eq!(outbox(&StoreArgs::in_schema("shop"), "list"), "`aftercommit outbox list --schema shop`");
        let quoted = "`aftercommit outbox list --schema 'my shop' --status failed`";
        assert_eq!(outbox(&StoreArgs::in_schema("my shop"), "list --status failed"), quoted);
    }
}
