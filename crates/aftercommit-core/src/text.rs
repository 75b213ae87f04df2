//! Makes untrusted text safe to print.

use std::fmt::{self, Display, Write};

/// Whether a character can start a new line, send a command to a terminal or reverse the text around it.
#[must_use]
pub fn is_terminal_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Displays a value with each [terminal control](is_terminal_control) escaped. Use it for anything that may quote a
/// message: `tracing` writes a `%` field as it is.
///
/// ```
/// assert_eq!(aftercommit_core::driver::inert("a\n\u{1b}[2J").to_string(), r"a\n\u{1b}[2J");
/// ```
pub fn inert(value: impl Display) -> impl Display {
    fmt::from_fn(move |f| write!(Escaping(f), "{value}"))
}

struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|character| {
            if is_terminal_control(character) {
                write!(self.0, "{}", character.escape_default())
            } else {
                self.0.write_char(character)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_control_remains_and_other_text_is_unchanged(text in "[\\x00-\\xa0\u{2020}-\u{2070}é]{0,40}") {
            let shown = inert(&text).to_string();
            prop_assert!(!shown.chars().any(is_terminal_control));
            prop_assert_eq!(shown == text, !text.chars().any(is_terminal_control));
        }
    }
}
