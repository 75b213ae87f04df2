/// Whether this is a valid tenant or namespace name.
pub(crate) fn is_part(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(is_part_byte)
}

const fn is_part_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'=' | b':' | b'.' | b'_')
}
