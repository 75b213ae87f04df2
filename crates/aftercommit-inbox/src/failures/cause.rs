//! Groups errors that differ only in their values.

/// Returns an error's cause: its text with each number replaced by `#`.
#[must_use]
pub fn cause(error: &str) -> String {
    let mut cause = String::new();
    for c in error.chars() {
        if !c.is_ascii_digit() {
            cause.push(c);
        } else if !cause.ends_with('#') {
            cause.push('#');
        }
    }
    cause
}
