//! Replaces `${NAME}` in a URL with an environment variable.

/// A value in the place of a user name or password is percent-encoded. The error never contains a value or the URL.
pub(super) fn expand(template: &str, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut url = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("${") {
        let is_name = |name: &str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let (name, after) = after
            .split_once('}')
            .filter(|(name, _)| is_name(name))
            .ok_or("${ must be followed by the name of an environment variable and }")?;
        let value = variable(name).filter(|value| !value.is_empty());
        let value = value.ok_or_else(|| format!("the environment variable {name} is not set; export it"))?;
        url.push_str(before);
        let in_authority =
            url.split_once("://").is_some_and(|(_, authority)| !authority.contains(['/', '?', '@']));
        let is_credential =
            in_authority && after.split(['/', '?']).next().is_some_and(|rest| rest.contains('@'));
        url.push_str(&if is_credential { percent_encoded(&value) } else { value });
        rest = after;
    }
    Ok(url + rest)
}

fn percent_encoded(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(template: &str) -> Result<String, String> {
        let variables = [("SECRET", "p@/:%"), ("HOST", "h:1"), ("URL", "amqp://u:p%40@h"), ("EMPTY", "")];
        expand(template, |name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn only_credentials_are_encoded() {
        assert_eq!(expanded("amqp://u:${SECRET}@${HOST}/v").unwrap(), "amqp://u:p%40%2F%3A%25@h:1/v");
        assert_eq!(expanded("${URL}").unwrap(), "amqp://u:p%40@h");
        assert_eq!(expanded("amqp://${HOST}/?management=u@h").unwrap(), "amqp://h:1/?management=u@h");
        assert_eq!(expanded("sqlite:$a.db").unwrap(), "sqlite:$a.db");
    }

    #[test]
    fn an_unset_variable_is_named_without_the_url() {
        for name in ["EMPTY", "UNSET"] {
            let error = expanded(&format!("amqp://u:hunter2@${{{name}}}")).unwrap_err();
            assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
        }
        assert!(!expanded("amqp://u:${hunter2@h").unwrap_err().contains("hunter2"));
    }
}
