//! Exit codes, as listed in `--help`, and error reports.

use aftercommit_diagnostics::command::{CommandError, STATUS};

use crate::output;

pub(crate) const OK: u8 = 0;
/// The command ran, but found a violation or did not process everything.
pub(crate) const FAILED: u8 = 1;
pub(crate) const USAGE: u8 = 2;
pub(crate) const NOT_RUN: u8 = 3;
/// A counter-experiment passed.
pub(crate) const INCONCLUSIVE: u8 = 4;
/// The shell convention for SIGINT.
pub(crate) const INTERRUPTED: u8 = 130;

/// Prints the error to stderr and, with `json`, as an object to stdout. Returns the exit code.
pub(crate) fn report(error: &CommandError, json: bool, notes: &[String]) -> u8 {
    let code = print_error(error, notes);
    if json {
        output::out(error_object(&error.to_string(), error.advice().as_deref(), code));
    }
    code
}

/// Prints the error, notes and advice to stderr. Returns the exit code.
pub(crate) fn print_error(error: &CommandError, notes: &[String]) -> u8 {
    if output::is_json() {
        tracing::error!(target: STATUS, remedy = error.advice(), exitCode = code(error), "{error}");
        return code(error);
    }
    output::err(format!("error: {error}"));
    // A usage error already names the option or variable that supplied the URL.
    if !matches!(error, CommandError::Interrupted | CommandError::Usage(_)) {
        notes.iter().for_each(output::err);
    }
    if let Some(advice) = error.advice() {
        output::err(advice);
    }
    code(error)
}

pub(crate) const fn code(error: &CommandError) -> u8 {
    match error {
        CommandError::Usage(_) | CommandError::InvalidLine(_) => USAGE,
        CommandError::Interrupted => INTERRUPTED,
        _ => NOT_RUN,
    }
}

pub(crate) fn error_object(error: &str, advice: Option<&str>, code: u8) -> serde_json::Value {
    serde_json::json!({ "error": error, "remedy": advice, "exitCode": code })
}

/// Adds the keys of [`error_object`] to a command's totals. `failure` is the reason for [`FAILED`], if there is no error.
pub(crate) fn with_result(
    mut totals: serde_json::Value,
    error: Option<&CommandError>,
    failure: Option<&str>,
    code: u8,
) -> serde_json::Value {
    totals["error"] = error.map(CommandError::to_string).or(failure.map(str::to_owned)).into();
    totals["remedy"] = error.and_then(CommandError::advice).into();
    totals["exitCode"] = code.into();
    totals
}

/// Masks the password of every URL in `text`.
pub(crate) fn without_passwords(text: &str) -> String {
    let mut parts = text.split("://");
    let mut hidden = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|c: char| c.is_whitespace() || "/?#'\"".contains(c)).unwrap_or(part.len());
        let (authority, rest) = part.split_at(end);
        let host = match authority.rsplit_once('@') {
            Some((user, host)) => format!("{}:…@{host}", user.split(':').next().unwrap_or_default()),
            None => authority.to_owned(),
        };
        hidden = format!("{hidden}://{host}{rest}");
    }
    hidden
}

#[cfg(test)]
mod tests {
    use super::without_passwords;

    #[test]
    fn only_passwords_are_masked() {
        let text = "unexpected argument 'amqp://guest:s:e@cret@h:5672/%2f' found; see https://docs.rs/x";
        let hidden = "unexpected argument 'amqp://guest:…@h:5672/%2f' found; see https://docs.rs/x";
        assert_eq!(without_passwords(text), hidden);
        assert_eq!(without_passwords("no URL: a@b"), "no URL: a@b");
    }
}
