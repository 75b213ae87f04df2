//! Reads the sample messages of `init` and `consume --try`, and the change events of `publish`.

use std::path::Path;

use aftercommit::core::driver::body::json_text;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_mapping::json;
use serde_json::Value;

pub(crate) struct Sample {
    pub(crate) line: usize,
    pub(crate) key: Option<Vec<u8>>,
    /// `None` for a tombstone.
    pub(crate) body: Option<Vec<u8>>,
}

/// The file holds one JSON value, or one on each line. A line may start with a key and a tab, as Kafka's console consumer prints it.
pub(crate) fn read(file: &Path) -> Result<Vec<Sample>, CommandError> {
    let name = file.display();
    let bytes = std::fs::read(file)
        .map_err(|error| CommandError::Usage(format!("failed to read {name}: {error}")))?;
    let text = json_text(&bytes);
    let whole = match sample(1, &text) {
        Ok(only) if only.key.is_none() => return Ok(vec![only]),
        _ => json::validate(&text).err(),
    };
    let lines =
        (1..).zip(text.split(|byte| *byte == b'\n')).filter(|(_, line)| !line.trim_ascii().is_empty());
    let samples = lines.enumerate().map(|(index, (number, line))| {
        sample(number, line).map_err(|error| {
            // If even the first line is not a value, the file is meant as one.
            let (line, error) =
                whole.as_ref().filter(|_| index == 0).map_or((number, &error), |whole| (whole.line(), whole));
            let fix = "write one JSON value in the file, or one on each line";
            CommandError::InvalidLine(format!(
                "{name}:{line}: invalid JSON at column {}; {fix}",
                error.column()
            ))
        })
    });
    let samples = samples.collect::<Result<Vec<_>, _>>()?;
    if samples.is_empty() {
        return Err(CommandError::Usage(format!("{name} is empty; write a message's JSON body in it")));
    }
    Ok(samples)
}

/// Reads one message, with its key if it has one.
pub(crate) fn sample(line: usize, text: &[u8]) -> Result<Sample, serde_json::Error> {
    let unless_null = |text: &[u8]| (text != b"null").then(|| text.to_vec());
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text).trim_ascii();
    let Err(error) = json::validate(text) else {
        return Ok(Sample { line, key: None, body: unless_null(text) });
    };
    let tab =
        text.iter().position(|byte| *byte == b'\t').filter(|tab| json::validate(&text[tab + 1..]).is_ok());
    let (key, body) = text.split_at(tab.filter(|_| !text.contains(&b'\n')).ok_or(error)?);
    Ok(Sample { line, key: unless_null(key), body: unless_null(body.trim_ascii()) })
}

/// Whether a body is in Avro's JSON encoding, which console consumers print. It wraps each optional value in its type's name.
pub(crate) fn is_avro_json(body: &[u8]) -> bool {
    let Ok(Value::Object(fields)) = serde_json::from_slice(body) else { return false };
    fields.iter().any(|(field, value)| {
        let only = value.as_object().filter(|union| union.len() == 1).and_then(|union| union.iter().next());
        only.is_some_and(|(branch, value)| match (field.as_str(), branch.as_str()) {
            ("before" | "after", _) => value.is_object() && (branch.contains('.') || branch == "Value"),
            (_, "string" | "bytes") => value.is_string(),
            (_, "int" | "long" | "float" | "double") => value.is_number(),
            (_, "boolean") => value.is_boolean(),
            _ => false,
        })
    })
}
