//! Turns the lines for a mirror into change events.

use aftercommit::Message;
use aftercommit_mapping::Decoder;
use aftercommit_mirror::Parser;
use sha2::{Digest as _, Sha256};

use crate::samples::is_avro_json;

/// One pass over the input.
pub(super) struct Changes {
    parser: Parser,
    lines: Sha256,
}

impl Changes {
    pub(super) fn new(decoder: Decoder) -> Self {
        Self { parser: Parser::new(decoder), lines: Sha256::new() }
    }

    /// Refuses an event that would become a dead letter, and block all later ones.
    pub(super) fn check(&self, message: &Message) -> Result<(), String> {
        if message.body.as_deref().is_some_and(is_avro_json) {
            return Err("the line is in Avro's JSON encoding, which lacks its schema; use the output of Kafka Connect's JSON converter"
                .to_owned());
        }
        self.parser.parse(message).map(drop)
    }

    /// A digest of this line and all earlier ones. That of the line alone would skip a row's return to an earlier state.
    pub(super) fn next_id(&mut self, line: &[u8]) -> String {
        self.lines.update(line);
        self.lines.update(b"\n");
        hex::encode(&self.lines.clone().finalize()[..16])
    }
}
