//! Groups errors that differ only in their values.

const NUMBER: &str = "#";
const UUID: &str = "<uuid>";
const HEX: &str = "<hex>";
const ID: &str = "<id>";

/// Each placeholder, and the lower-case characters that it can stand for.
const PLACEHOLDERS: [(&str, fn(&u8) -> bool); 4] = [
    (NUMBER, u8::is_ascii_digit),
    (UUID, |byte| byte.is_ascii_hexdigit() || *byte == b'-'),
    (HEX, u8::is_ascii_hexdigit),
    (ID, u8::is_ascii_alphanumeric),
];

const UUID_LENGTH: usize = 36;
const MIN_HEX_LENGTH: usize = 8;
const MIN_ID_LENGTH: usize = 12;

/// Three digits after one of these words identify the error.
const BEFORE_STATUS: [&str; 3] = ["status", "code", "http"];

/// Returns an error's cause: its text with numbers replaced by `#`, and generated ids by `<uuid>`, `<hex>` or `<id>`. HTTP status
/// codes are kept. It is never longer than the error.
#[must_use]
pub fn cause(error: &str) -> String {
    let mut cause = String::new();
    let mut rest = error;
    let mut previous = "";
    while let Some(start) = rest.find(|c: char| c.is_ascii_alphanumeric()) {
        cause.push_str(&rest[..start]);
        rest = &rest[start..];
        let uuid = rest.get(..UUID_LENGTH).filter(|text| uuid::Uuid::try_parse(text).is_ok());
        let word = uuid.or_else(|| rest.split(|c: char| !c.is_ascii_alphanumeric()).next()).unwrap_or(rest);
        cause.push_str(&if uuid.is_some() { UUID.to_owned() } else { normalise(word, previous) });
        rest = &rest[word.len()..];
        previous = word;
    }
    cause + rest
}

fn normalise(word: &str, previous: &str) -> String {
    if word.len() == 3 && BEFORE_STATUS.iter().any(|before| previous.eq_ignore_ascii_case(before)) {
        return word.to_owned();
    }
    let mut masked = String::new();
    for c in word.chars() {
        if !c.is_ascii_digit() {
            masked.push(c);
        } else if !masked.ends_with(NUMBER) {
            masked.push_str(NUMBER);
        }
    }
    if masked != NUMBER && word.len() >= MIN_HEX_LENGTH && word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        HEX.to_owned()
    } else if word.len() >= MIN_ID_LENGTH && masked.matches(NUMBER).count() > 1 {
        ID.to_owned()
    } else {
        masked
    }
}

/// Whether this [`cause`], or an error that has it, can contain `text`, ignoring ASCII case. A search can skip the other causes.
#[must_use]
pub fn may_contain(cause: &str, text: &str) -> bool {
    let [cause, text] = [cause, text].map(|text| text.to_ascii_lowercase().into_bytes());
    // Element n: the error so far can end with the first n bytes of the text.
    let mut matched = vec![false; text.len() + 1];
    matched[0] = true;
    let mut rest = &cause[..];
    while !rest.is_empty() && !matched[text.len()] {
        let placeholder = PLACEHOLDERS.iter().find(|(name, _)| rest.starts_with(name.as_bytes()));
        let (token, after) = rest.split_at(placeholder.map_or(1, |(name, _)| name.len()));
        let before = matched.clone();
        // An error can also contain a placeholder literally.
        for byte in token {
            for (index, wanted) in text.iter().enumerate().rev() {
                matched[index + 1] = matched[index] && wanted == byte;
            }
            if matched[text.len()] {
                return true;
            }
        }
        if let Some((_, stands_for)) = placeholder {
            let mut is_in_value = false;
            for (index, wanted) in text.iter().enumerate() {
                is_in_value = (is_in_value || before[index]) && stands_for(wanted);
                matched[index + 1] |= is_in_value;
            }
        }
        rest = after;
    }
    matched[text.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    const CASES: [(&str, &str); 7] = [
        ("Order #17 of sku-A12 took 1.25s", "Order ## of sku-A# took #.#s"),
        ("no user 123E4567-e89b-12d3-a456-426614174000.", "no user <uuid>."),
        ("größe 507f1f77bcf86cd799439011 > 1234567890", "größe <hex> > #"),
        ("cus_01ARZ3NDEKTSV4RRFFQ69G5FAV: Base64DecodeError", "cus_<id>: Base#DecodeError"),
        ("HTTP 503 after 503 ms, status code: 429", "HTTP 503 after # ms, status code: 429"),
        ("expected <ID> or <hex>7", "expected <ID> or <hex>#"),
        ("", ""),
    ];

    #[test]
    fn values_become_placeholders() {
        for (error, expected) in CASES {
            assert_eq!(cause(error), expected);
        }
    }

    #[test]
    fn search_skips_no_cause_whose_error_matches() {
        for (text, cause) in CASES.into_iter().flat_map(|(error, cause)| [(error, cause), (cause, cause)]) {
            let parts =
                (0..=text.len()).flat_map(|end| (0..=end).filter_map(move |start| text.get(start..end)));
            for part in parts {
                assert!(may_contain(cause, &part.to_ascii_uppercase()), "{part:?} in {cause:?}");
            }
        }
    }

    #[test]
    fn search_skips_causes_that_cannot_match() {
        for text in ["timeout", "user 7", "order x", "order  of", "7 is late"] {
            assert!(!may_contain("order # of <uuid> is missing", text), "{text}");
        }
    }
}
