//! Names the characters that text copied from a web page or a document has, and that look like others or like nothing.

/// Describes such a character and what to do about it.
#[must_use]
pub fn describe(character: char) -> Option<String> {
    let (name, fix) = match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "replace it with an ordinary space"),
        '\u{ad}'
        | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}'
        | '\u{2060}'..='\u{2069}'
        | '\u{feff}' => ("an invisible character", "delete it"),
        '\u{2018}'..='\u{201f}' => ("a typographic quote", "replace it with a straight one"),
        _ if character.is_whitespace() && !character.is_ascii() => {
            ("a typographic space", "replace it with an ordinary space")
        }
        _ => return None,
    };
    Some(format!("the line has {name} (U+{:04X}); {fix}", u32::from(character)))
}
