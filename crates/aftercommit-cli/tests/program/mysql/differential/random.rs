//! Seeded values for each type of parameter.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};
use time::format_description::well_known::Rfc3339;
use time::{OffsetDateTime, UtcOffset};

/// The times come last.
pub(super) const KINDS: [&str; 8] =
    ["text", "integer", "decimal", "boolean", "json", "base64", "epoch_millis", "rfc3339"];

/// Any text, and text that looks like a value of another type.
const TEXTS: [&str; 8] = [
    "[a-cA'\"\\\\:;? é😀\n%-]{0,8}",
    "a|b|a,b|A",
    "-?0?[0-9]{1,3}",
    "-?[0-9]{1,3}\\.[0-9]{1,4}",
    "[1-9][0-9]{8,19}",
    "20[0-3][0-7]-0[1-9]-[12][0-9]( 1[0-9]:30:59(\\.[0-9]{1,7})?)?",
    "2026-07-01T10:00:00(Z|\\+02:00)",
    "[0-2][0-9]:[0-6][0-9]:07",
];

pub(super) fn seed() -> u8 {
    std::env::var("AFTERCOMMIT_SEED").map_or(1, |seed| seed.parse().unwrap())
}

/// A value in a message, and as a literal.
pub(super) struct Argument {
    pub(super) json: Value,
    pub(super) sql: String,
}

impl Argument {
    pub(super) fn text(text: &str) -> Self {
        Self { json: json!(text), sql: format!("'{}'", text.replace('\\', r"\\").replace('\'', "''")) }
    }

    /// A string, which keeps every digit.
    pub(super) fn digits(digits: &str) -> Self {
        Self { json: json!(digits), sql: format!("({digits})") }
    }

    pub(super) fn plain(json: Value) -> Self {
        Self { sql: format!("({json})"), json }
    }

    pub(super) fn bytes(bytes: &[u8]) -> Self {
        let hex = String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
        Self { json: json!(BASE64_STANDARD.encode(bytes)), sql: format!("_binary x'{hex}'") }
    }

    pub(super) fn instant(millis: i64, is_text: bool) -> Self {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000).unwrap();
        let text = time.to_offset(UtcOffset::from_hms(-3, -30, 0).unwrap()).format(&Rfc3339).unwrap();
        let sql = format!("from_unixtime({}.{:03})", millis / 1000, millis % 1000);
        Self { json: if is_text { json!(text) } else { json!(millis) }, sql }
    }
}

pub(super) struct Random(TestRunner);

impl Random {
    pub(super) fn new(stream: usize) -> Self {
        let mut bytes = [seed(); 32];
        bytes[0] = stream.try_into().unwrap();
        Self(TestRunner::new_with_rng(Config::default(), TestRng::from_seed(RngAlgorithm::ChaCha, &bytes)))
    }

    pub(super) fn next<S: Strategy>(&mut self, strategy: S) -> S::Value {
        strategy.new_tree(&mut self.0).unwrap().current()
    }

    pub(super) fn of<T: Clone + std::fmt::Debug + 'static>(&mut self, items: &[T]) -> T {
        self.next(select(items.to_vec()))
    }

    pub(super) fn bytes(&mut self, length: std::ops::Range<usize>) -> Vec<u8> {
        self.next(prop::collection::vec(any::<u8>(), length))
    }

    /// Milliseconds from 1980 to 2037.
    pub(super) fn millis(&mut self) -> i64 {
        self.next(315_532_800_000..2_140_000_000_000_i64)
    }

    pub(super) fn argument(&mut self, kind: &str) -> Argument {
        let (pattern, shift) = (self.of(&TEXTS), self.of(&[0, 30, 50, 57, 62]));
        let text = self.next(pattern);
        match kind {
            _ if self.next(0..10) == 0 => Argument::plain(Value::Null),
            "text" => Argument::text(&text),
            "integer" => Argument::plain(json!(self.next(any::<i64>()) >> shift)),
            "decimal" => Argument::digits(&self.next("-?([1-9][0-9]?|[1-9][0-9]{2,20})\\.[0-9]{1,6}")),
            "boolean" => Argument::plain(json!(self.next(any::<bool>()))),
            "json" => {
                Argument { json: json!({ "a": text }), ..Argument::text(&json!({ "a": text }).to_string()) }
            }
            "base64" if shift < 50 => Argument::bytes(text.as_bytes()),
            "base64" => Argument::bytes(&self.bytes(0..5)),
            _ => Argument::instant(self.millis(), kind == "rfc3339"),
        }
    }
}
