//! Reads JSON Lines as editors and shells save them.

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal as _, Read};
use std::path::Path;

use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command::CommandError;
use encoding_rs_io::DecodeReaderBytes;

use crate::output;

/// No broker accepts more by default, so a longer line is not read into memory.
const MAX_LINE: u64 = 128 << 20;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// A file or standard input.
pub(super) struct Input {
    name: String,
    reader: Box<dyn BufRead + Send>,
}

impl Input {
    pub(super) fn open(file: Option<&Path>) -> Result<Self, CommandError> {
        let Some(path) = file else {
            if io::stdin().is_terminal() {
                output::err("reading one JSON value per line from standard input; press Ctrl-D to finish");
            }
            return Ok(Self {
                name: "standard input".to_owned(),
                reader: Box::new(BufReader::new(io::stdin())),
            });
        };
        let name = path.display().to_string();
        let file = File::open(path).map_err(|error| unreadable(&name, &error))?;
        Ok(Self { name, reader: Box::new(BufReader::new(file)) })
    }

    /// Calls `each` with the number and text of every line that is not blank, until it returns `false` or an error.
    pub(super) fn for_each(
        self,
        mut each: impl FnMut(u64, &[u8]) -> Result<bool, String>,
    ) -> Result<(), CommandError> {
        let Self { name, mut reader } = self;
        // Windows PowerShell writes UTF-16 when output is redirected.
        let start = reader.fill_buf().map_err(|error| unreadable(&name, &error))?;
        let is_utf16 = matches!(start, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
        if is_utf16 {
            reader = Box::new(BufReader::new(DecodeReaderBytes::new(reader)));
        }
        let mut line = Vec::new();
        for number in 1.. {
            let invalid =
                |what: String| CommandError::InvalidLine(format!("{name}:{number}: {}", inert(what)));
            line.clear();
            let length = (&mut reader)
                .take(MAX_LINE)
                .read_until(b'\n', &mut line)
                .map_err(|error| unreadable(&name, &error))?;
            if length as u64 == MAX_LINE {
                return Err(invalid(format!(
                    "the line has {} MiB or more; write one message per line",
                    MAX_LINE >> 20
                )));
            }
            // The decoder replaces invalid input, which must not be published as if it were the original.
            if is_utf16 && String::from_utf8_lossy(&line).contains(char::REPLACEMENT_CHARACTER) {
                let what = "the line has invalid UTF-16 or U+FFFD; correct it, or save the file as UTF-8";
                return Err(invalid(what.to_owned()));
            }
            // Concatenated files have a byte order mark at the start of each.
            let text = line.strip_prefix(UTF8_BOM).unwrap_or(&line).trim_ascii();
            if length == 0 || !text.is_empty() && !each(number, text).map_err(invalid)? {
                break;
            }
        }
        Ok(())
    }
}

fn unreadable(name: &str, error: &io::Error) -> CommandError {
    CommandError::Usage(format!("failed to read {name}: {error}"))
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn lines(bytes: Vec<u8>) -> Vec<(u64, String)> {
        let (input, mut lines) =
            (Input { name: "f".to_owned(), reader: Box::new(Cursor::new(bytes)) }, Vec::new());
        let collect = |number, line: &[u8]| {
            lines.push((number, String::from_utf8(line.to_vec()).unwrap()));
            Ok(true)
        };
        input.for_each(collect).unwrap();
        lines
    }

    #[test]
    fn utf16_is_read_no_further_than_needed() {
        struct Unreadable;
        impl Read for Unreadable {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::other("read past the first line"))
            }
        }
        let reader = Box::new(BufReader::new(b"\xff\xfe1\0\n\0".chain(Unreadable)));
        Input { name: "f".to_owned(), reader }.for_each(|_, _| Ok(false)).unwrap();
    }

    #[test]
    fn utf16_characters_may_span_buffers() {
        let text = "a\u{1f600}é\u{1f600}€".repeat(5000);
        let bytes = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect();
        assert_eq!(lines(bytes), [(1, text)]);
    }

    #[test]
    fn invalid_utf16_is_refused() {
        for invalid in [&b"\xd8\0\0b"[..], b"\xd8\0", b"\0"] {
            let reader = Box::new(Cursor::new([b"\xfe\xff\x001\0\n\0a", invalid].concat()));
            let error = Input { name: "f".to_owned(), reader }.for_each(|_, _| Ok(true)).unwrap_err();
            assert!(error.to_string().starts_with("f:2: the line has invalid UTF-16"), "{error}");
        }
    }

    #[test]
    fn byte_order_marks_line_endings_and_blank_lines_are_ignored() {
        let windows = "\u{feff}{\"a\":\"é\"}\r\n \t\r\n\r\n\u{feff}[2]";
        let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in ["{\"a\":\"é\"}\n\n\n[2]\n\n".into(), windows.into(), utf16] {
            assert_eq!(lines(bytes), [(1, "{\"a\":\"é\"}".to_owned()), (4, "[2]".to_owned())]);
        }
    }
}
