//! Formats an error and its sources on one line.

use std::error::Error;

/// Formats an error and all its sources on one line, which may be long.
///
/// A source is skipped if the text already ends with it, because wrappers often repeat their source's message.
#[must_use]
pub fn chain(error: &(dyn Error + 'static)) -> String {
    with_sources(error.to_string(), error.source())
}

/// Like [`chain`], but starts from the given text.
pub(crate) fn with_sources(mut text: String, mut next: Option<&(dyn Error + 'static)>) -> String {
    while let Some(error) = next {
        let part = error.to_string();
        if !text.ends_with(&part) {
            text.push_str(": ");
            text.push_str(&part);
        }
        next = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{text}")]
    struct Level {
        text: &'static str,
        source: Option<Box<Self>>,
    }

    fn levels(texts: &[&'static str]) -> Level {
        let source = (texts.len() > 1).then(|| Box::new(levels(&texts[1..])));
        Level { text: texts[0], source }
    }

    #[test]
    fn chain_includes_every_source() {
        assert_eq!(
            chain(&levels(&["publishing", "connection lost", "reset"])),
            "publishing: connection lost: reset"
        );
        assert_eq!(chain(&levels(&["alone"])), "alone");
    }

    #[test]
    fn source_repeated_by_its_wrapper_appears_once() {
        assert_eq!(chain(&levels(&["no route: reset", "reset", "reset"])), "no route: reset");
    }
}
