use std::fmt;

use serde::Serialize;

/// One measured value of an experiment, and its expected value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Assertion {
    /// The assertion's name.
    pub name: &'static str,
    /// The expected value.
    pub expected: i64,
    /// The measured value.
    pub actual: i64,
}

impl Assertion {
    /// Whether the measured value is the expected one.
    #[must_use]
    pub const fn holds(&self) -> bool {
        self.expected == self.actual
    }
}

impl fmt::Display for Assertion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, expected, actual } = self;
        write!(f, "[assert] {name}={actual} ")?;
        if self.holds() { f.write_str("PASS") } else { write!(f, "FAIL expected {expected}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_assertion_shows_the_expected_value() {
        let rows = |actual| Assertion { name: "business_rows", expected: 3, actual };
        assert_eq!(rows(3).to_string(), "[assert] business_rows=3 PASS");
        assert_eq!(rows(4).to_string(), "[assert] business_rows=4 FAIL expected 3");
    }
}
