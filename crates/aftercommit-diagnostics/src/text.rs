//! Formats errors and shell arguments for a terminal.

use std::error::Error;

#[cfg(feature = "_database")]
use crate::advice::sql::database_error;

/// Formats an error and its sources on one line, naming each cause once.
#[must_use]
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = String::new();
    for link in std::iter::successors(Some(error), |&link| link.source()) {
        // The driver's `Display` appends a line number in the server's source code, which reads like one in the query.
        #[cfg(feature = "_database")]
        if let Some(database) = database_error(link) {
            append(&mut text, database.message());
            break;
        }
        append(&mut text, &link.to_string());
    }
    text
}

/// Skips a cause that an outer error already quotes, with or without the client's prefix (`IO error: …`).
fn append(text: &mut String, cause: &str) {
    let root = cause.rsplit(": ").next();
    if text.contains(cause) || text.split(": ").any(|part| Some(part) == root) {
        return;
    }
    if !text.is_empty() {
        text.push_str(": ");
    }
    text.push_str(cause);
}

/// Quotes `text` as one argument for a POSIX shell, if it needs quoting.
#[must_use]
pub fn shell_quote(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@%+,".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use aftercommit::core::{Fault, StoreError};

    use super::*;

    #[test]
    fn each_cause_is_named_once() {
        let error = |text: &str| StoreError::new(Fault::Unavailable, text);
        let chain =
            |outer| error(outer).with_source(error("IO error: refused").with_source(error("refused")));
        assert_eq!(describe(&chain("cannot connect")), "cannot connect: IO error: refused");
        assert_eq!(describe(&chain("cannot connect: refused")), "cannot connect: refused");
    }

    #[test]
    fn shell_quote_produces_one_argument() {
        let quoted = ["orders.demo", "", "a b", "it's"].map(shell_quote);
        assert_eq!(quoted, ["orders.demo", "''", "'a b'", r"'it'\''s'"]);
    }
}
