//! Binding keys of topic exchanges: `*` matches one word, and `#` any number of words.

/// Whether `pattern` matches every routing key that `wanted` matches. Both may contain wildcards.
#[must_use]
pub fn covers(pattern: &str, wanted: &str) -> bool {
    let wanted: Vec<_> = words(wanted).collect();
    // The prefixes of `wanted` that the pattern's words so far can match.
    let mut reached = vec![false; wanted.len() + 1];
    reached[0] = true;
    for word in words(pattern) {
        if word == "#" {
            let first = reached.iter().position(|reached| *reached);
            reached.iter_mut().skip(first.unwrap_or(usize::MAX)).for_each(|reached| *reached = true);
            continue;
        }
        let passes = |found: &str| if word == "*" { found != "#" } else { found == word };
        let next = reached.iter().zip(&wanted).map(|(reached, found)| *reached && passes(found));
        reached = std::iter::once(false).chain(next).collect();
    }
    reached.last() == Some(&true)
}

/// Whether `pattern` matches a routing key, in which `*` and `#` are ordinary words.
#[must_use]
pub fn matches(pattern: &str, routing_key: &str) -> bool {
    if pattern == "#" || pattern == routing_key {
        return true;
    }
    // `covers` takes `*` for exactly one word.
    let words: Vec<_> = routing_key.split('.').map(|word| if word == "#" { "*" } else { word }).collect();
    covers(pattern, &words.join("."))
}

/// An empty key has no words.
fn words(key: &str) -> impl Iterator<Item = &str> {
    key.split('.').filter(move |_| !key.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_covers_only_the_keys_and_patterns_that_it_matches() {
        for (pattern, wanted) in [
            ("order.created", "order.created"),
            ("order.*", "order.created"),
            ("order.*", "order.*"),
            ("order.#", "order"),
            ("order.#", "order.created.eu"),
            ("order.#", "order.*.eu"),
            ("#", "order.#"),
            ("#", ""),
            ("#.eu", "order.created.eu"),
            ("#.created.#", "created"),
            ("*.*", "order.created"),
        ] {
            assert!(covers(pattern, wanted), "{pattern} {wanted}");
        }
        for (pattern, wanted) in [
            ("order.created", "order.paid"),
            ("order.created", "order.*"),
            ("order.*", "order"),
            ("order.*", "order.created.eu"),
            ("order.*", "order.#"),
            ("*", ""),
            ("", "order"),
            ("#.eu", "order.#"),
            ("order.#.eu", "order.created"),
        ] {
            assert!(!covers(pattern, wanted), "{pattern} {wanted}");
        }
    }
}
