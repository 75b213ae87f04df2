//! Reads the console's users and passwords.

use std::collections::HashSet;
use std::path::Path;

use aftercommit::console::{Access, User};
use aftercommit::core::Secret;
use aftercommit::core::driver::body::json_text;
use aftercommit_diagnostics::command::CommandError;

pub(super) const VARIABLE: &str = "AFTERCOMMIT_CONSOLE_CREDENTIALS";

pub(crate) fn load(file: Option<&Path>) -> Result<Option<Access>, CommandError> {
    let Some(file) = file else {
        let value = std::env::var_os(VARIABLE).filter(|value| !value.is_empty());
        return value.map(|value| parse(VARIABLE, value.as_encoded_bytes())).transpose();
    };
    // Not named, because the credentials themselves may have been passed by mistake.
    let unreadable =
        |error| CommandError::Usage(format!("failed to read the file of --credentials: {error}"));
    parse(&file.display().to_string(), &std::fs::read(file).map_err(unreadable)?).map(Some)
}

/// No error quotes a line, which may be a password.
fn parse(origin: &str, bytes: &[u8]) -> Result<Access, CommandError> {
    // Editors write the same byte order marks as producers do.
    let bytes = json_text(bytes);
    // UTF-16 without a byte order mark is valid UTF-8.
    let text = std::str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text =
        text.ok_or_else(|| CommandError::Usage(format!("{origin} is not valid UTF-8; save it as UTF-8")))?;
    let (text, mut users, mut names) = (text.replace("\r\n", "\n"), Vec::new(), HashSet::new());
    for (index, line) in text.split(['\n', '\r']).map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let invalid = |what: &str| CommandError::InvalidLine(format!("{origin}:{}: {what}", index + 1));
        let (name, password) = line.split_once(':').ok_or_else(|| invalid("expected NAME:PASSWORD"))?;
        let (user, password) = (User::new(name.trim()), password.trim());
        if ["$2a$", "$2b$", "$2y$", "$apr1$", "$5$", "$6$", "{SHA}"]
            .iter()
            .any(|hash| password.starts_with(hash))
        {
            return Err(invalid(
                "the password looks like a hash from htpasswd, which is not supported; write the password itself",
            ));
        }
        let is_quoted =
            ['"', '\''].iter().any(|quote| password.starts_with(*quote) && password.ends_with(*quote));
        if is_quoted || password.contains(" #") || password.contains("\t#") {
            return Err(invalid("quotes and comments would be part of the password; remove them"));
        }
        if !names.insert(user.name.clone()) {
            return Err(invalid("an earlier line has the same name"));
        }
        let entry = (user, Secret::new(password));
        Access::passwords([entry.clone()]).map_err(|error| invalid(&error.to_string()))?;
        users.push(entry);
    }
    Access::passwords(users).map_err(|_| {
        CommandError::Usage(format!("{origin} has no credentials; write one NAME:PASSWORD per line"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_line_and_never_the_password() {
        for (line, expected) in [
            ("hunter2-hunter2", "expected NAME:PASSWORD"),
            ("bob:hunter2", "fewer than 12"),
            ("bob:'hunter2-hunter2'", "quotes"),
            ("bob:hunter2-hunter2 # ops", "comments"),
            (":hunter2-hunter2", "name is empty"),
            ("alice:hunter2-hunter2", "same name"),
            ("bob:$2y$05$hunter2hunter2", "htpasswd"),
        ] {
            let text = format!("\u{feff}# users\r\n\r\nalice : a:long:password\r\n{line}");
            let error = parse("users.txt", text.as_bytes()).unwrap_err().to_string();
            assert!(
                error.starts_with("users.txt:4: ") && error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
        assert!(parse("users.txt", b"# nobody\n").unwrap_err().to_string().contains("has no credentials"));
        assert!(!format!("{:?}", parse("users.txt", b"alice:hunter2-hunter2").unwrap()).contains("hunter2"));
    }
}
