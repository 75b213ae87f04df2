//! The text of an error page. Its first bytes would show only the doctype and the styles.

use html5gum::{DefaultEmitter, Token, Tokenizer};

/// The elements whose content is not displayed.
const HIDDEN: [&[u8]; 2] = [b"style", b"script"];

pub(crate) fn text(page: &[u8]) -> String {
    let mut emitter = DefaultEmitter::default();
    emitter.naively_switch_states(true);
    let mut text = String::new();
    let mut is_hidden = false;
    for Ok(token) in Tokenizer::new_with_emitter(page, emitter) {
        match token {
            Token::StartTag(tag) => is_hidden = HIDDEN.contains(&tag.name.as_slice()),
            Token::EndTag(_) => is_hidden = false,
            Token::String(part) if !is_hidden => {
                text.push_str(&String::from_utf8_lossy(&part));
                text.push(' ');
            }
            _ => {}
        }
    }
    Vec::from_iter(text.split_whitespace()).join(" ")
}
