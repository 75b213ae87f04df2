//! Replaces `${NAME}` in a URL or name with an environment variable.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// `%` stays, because a value in a query may already be encoded.
const QUERY_VALUE: &AsciiSet =
    &percent_encoding::CONTROLS.add(b' ').add(b'&').add(b'#').add(b'+').add(b'=').add(b'?').add(b'@');

pub(super) fn expand_name(template: &str) -> Result<String, String> {
    expand(template, |name| std::env::var(name).ok(), |_, value, _| value)
}

pub(super) fn expand_url(template: &str) -> Result<String, String> {
    expand(template, |name| std::env::var(name).ok(), encode)
}

/// Whether the text has `$NAME` for a variable that is set, which a shell would replace and [`expand`] does not.
#[cfg(feature = "http")]
pub(super) fn has_variable_without_braces(template: &str) -> bool {
    let names = template.split('$').skip(1).filter_map(|rest| rest.split(|c| !is_in_name(c)).next());
    names.filter(|name| !name.is_empty()).any(|name| std::env::var_os(name).is_some())
}

const fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Percent-encodes a user name, a password or the value of a query key.
fn encode(before: &str, value: String, after: &str) -> String {
    let in_authority =
        before.split_once("://").is_some_and(|(_, authority)| !authority.contains(['/', '?', '@']));
    if in_authority && after.split(['/', '?']).next().is_some_and(|rest| rest.contains('@')) {
        return utf8_percent_encode(&value, NON_ALPHANUMERIC).to_string();
    }
    let pair = before.split_once('?').and_then(|(_, query)| query.rsplit('&').next());
    if !pair.is_some_and(|pair| pair.contains('=')) {
        return value;
    }
    let mut parts = value.split('%');
    let first = utf8_percent_encode(parts.next().unwrap_or_default(), QUERY_VALUE).to_string();
    parts.fold(first, |encoded, part| {
        let is_escape =
            part.get(..2).is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        format!("{encoded}{}{}", if is_escape { "%" } else { "%25" }, utf8_percent_encode(part, QUERY_VALUE))
    })
}

/// `encode` gets each value between the text before and after it. The error never contains a value or the template.
fn expand(
    template: &str,
    variable: impl Fn(&str) -> Option<String>,
    encode: fn(&str, String, &str) -> String,
) -> Result<String, String> {
    let mut url = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("${") {
        let is_name = |name: &str| !name.is_empty() && name.chars().all(is_in_name);
        let (name, after) = after
            .split_once('}')
            .filter(|(name, _)| is_name(name))
            .ok_or("${ must be followed by the name of an environment variable and }")?;
        let value = variable(name).filter(|value| !value.is_empty());
        let value = value.ok_or_else(|| format!("the environment variable {name} is not set; export it"))?;
        url.push_str(before);
        url.push_str(&encode(&url, value, after));
        rest = after;
    }
    Ok(url + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(template: &str) -> Result<String, String> {
        let variables = [("SECRET", "p@/:%"), ("HOST", "h:1"), ("URL", "amqp://u:p%40@h"), ("EMPTY", "")];
        let variables = [&variables[..], &[("PW", "a&b=#+ 5%x%26"), ("OPTIONS", "a=1&b=2")]].concat();
        let variable = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        };
        expand(template, variable, encode)
    }

    #[test]
    fn value_in_a_query_cannot_start_another_key() {
        assert_eq!(
            expanded("kafka://h?a=1&password=${PW}&b=2").unwrap(),
            "kafka://h?a=1&password=a%26b%3D%23%2B%205%25x%26&b=2"
        );
        assert_eq!(expanded("kafka://h?c=3&${OPTIONS}").unwrap(), "kafka://h?c=3&a=1&b=2");
    }

    #[test]
    fn credentials_are_encoded_but_not_hosts_or_whole_urls() {
        assert_eq!(expanded("amqp://u:${SECRET}@${HOST}/v").unwrap(), "amqp://u:p%40%2F%3A%25@h:1/v");
        assert_eq!(expanded("${URL}").unwrap(), "amqp://u:p%40@h");
        assert_eq!(expanded("amqp://${HOST}/?management=u@h").unwrap(), "amqp://h:1/?management=u@h");
        assert_eq!(expanded("sqlite:$a.db").unwrap(), "sqlite:$a.db");
    }

    #[test]
    fn unset_variable_is_named_without_the_url() {
        for name in ["EMPTY", "UNSET"] {
            let error = expanded(&format!("amqp://u:hunter2@${{{name}}}")).unwrap_err();
            assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
        }
        assert!(!expanded("amqp://u:${hunter2@h").unwrap_err().contains("hunter2"));
    }
}
