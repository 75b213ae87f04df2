//! Parses the keys and values of `__consumer_offsets`: `OffsetCommitKey`, `OffsetCommitValue`, `GroupMetadataKey` and
//! `GroupMetadataValue`, each prefixed with its version. Kafka 4.4 writes commits in version 4 and groups in version 3.
//! Timestamps are skipped, since each record has its own.

/// What a record is about.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Key<'a> {
    /// A group's offset in a partition of a topic.
    Commit(&'a str, &'a str, i32),
    /// A group's members.
    Group(&'a str),
}

/// `None` for other records, such as those of Kafka's newer group protocol.
pub(super) fn key(bytes: &[u8]) -> Option<Key<'_>> {
    let mut bytes = Bytes { left: bytes, is_flexible: false };
    match bytes.short()? {
        0 | 1 => Some(Key::Commit(bytes.text()?, bytes.text()?, bytes.int()?)),
        2 => Some(Key::Group(bytes.text()?)),
        _ => None,
    }
}

/// The offset and metadata of a commit.
pub(super) fn commit(bytes: &[u8]) -> Option<(i64, &str)> {
    let (version, mut bytes) = versioned(bytes)?;
    let offset = bytes.long()?;
    if version >= 3 {
        // The leader's epoch.
        bytes.int()?;
    }
    Some((offset, bytes.text()?))
}

/// A member of a group.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Member<'a> {
    /// `group.instance.id` or `client.id`, and a UUID.
    pub(super) id: &'a str,
    /// Its serialised partition assignment.
    assignment: &'a [u8],
}

impl Member<'_> {
    /// Whether the partition is its own, by `ConsumerProtocolAssignment`.
    pub(super) fn has(&self, topic: &str, partition: i32) -> bool {
        self.find(topic, partition).unwrap_or(false)
    }

    fn find(&self, topic: &str, partition: i32) -> Option<bool> {
        let mut bytes = Bytes { left: self.assignment, is_flexible: false };
        bytes.short()?;
        for _ in 0..bytes.int()? {
            let is_topic = bytes.text()? == topic;
            for _ in 0..bytes.int()? {
                if bytes.int()? == partition && is_topic {
                    return Some(true);
                }
            }
        }
        Some(false)
    }
}

/// The number of a group's generation, and its members.
pub(super) fn generation(bytes: &[u8]) -> Option<(i32, Vec<Member<'_>>)> {
    let (version, mut bytes) = versioned(bytes)?;
    // The protocol type.
    bytes.text()?;
    let number = bytes.int()?;
    // The protocol and the leader.
    bytes.text()?;
    bytes.text()?;
    if version >= 2 {
        // The state's timestamp.
        bytes.long()?;
    }
    let count = bytes.length(Bytes::int)?;
    let members = (0..count).map(|_| member(version, &mut bytes));
    Some((number, members.collect::<Option<_>>()?))
}

fn member<'a>(version: i16, bytes: &mut Bytes<'a>) -> Option<Member<'a>> {
    let id = bytes.text()?;
    if version >= 3 {
        // `group.instance.id`
        bytes.text()?;
    }
    // `client.id`, and the host.
    bytes.text()?;
    bytes.text()?;
    if version >= 1 {
        // The rebalance timeout.
        bytes.int()?;
    }
    // The session timeout and the subscription.
    bytes.int()?;
    bytes.blob()?;
    let assignment = bytes.blob()?;
    bytes.skip_tagged()?;
    Some(Member { id, assignment })
}

fn versioned(bytes: &[u8]) -> Option<(i16, Bytes<'_>)> {
    let mut bytes = Bytes { left: bytes, is_flexible: false };
    let version = bytes.short().filter(|version| (0..=4).contains(version))?;
    bytes.is_flexible = version >= 4;
    Some((version, bytes))
}

/// The remaining big-endian input.
struct Bytes<'a> {
    left: &'a [u8],
    /// Whether lengths are varints (plus one) and tagged fields may follow.
    is_flexible: bool,
}

impl<'a> Bytes<'a> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.left.split_first_chunk()?;
        self.left = rest;
        Some(*taken)
    }

    fn short(&mut self) -> Option<i16> {
        self.take().map(i16::from_be_bytes)
    }

    fn int(&mut self) -> Option<i32> {
        self.take().map(i32::from_be_bytes)
    }

    fn long(&mut self) -> Option<i64> {
        self.take().map(i64::from_be_bytes)
    }

    /// Seven bits per byte, least significant first.
    fn varint(&mut self) -> Option<u32> {
        let mut value = 0;
        for shift in (0..32).step_by(7) {
            let [byte] = self.take()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// Null has length zero.
    fn length(&mut self, plain: impl FnOnce(&mut Self) -> Option<i32>) -> Option<usize> {
        if self.is_flexible {
            return usize::try_from(self.varint()?.saturating_sub(1)).ok();
        }
        usize::try_from(plain(self)?.max(0)).ok()
    }

    fn next(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.left.split_at_checked(length)?;
        self.left = rest;
        Some(taken)
    }

    fn text(&mut self) -> Option<&'a str> {
        let length = self.length(|bytes| bytes.short().map(i32::from))?;
        std::str::from_utf8(self.next(length)?).ok()
    }

    fn blob(&mut self) -> Option<&'a [u8]> {
        let length = self.length(Self::int)?;
        self.next(length)
    }

    fn skip_tagged(&mut self) -> Option<()> {
        let count = if self.is_flexible { self.varint()? } else { 0 };
        for _ in 0..count {
            self.varint()?;
            let length = self.varint()?;
            self.next(usize::try_from(length).ok()?)?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // All bytes were produced by Kafka 4.4.0.

    #[test]
    fn a_key_tells_a_place_or_a_group() {
        let offset_key = b"\0\x01\0\x01g\0\x01t\0\0\0\x05";
        assert_eq!(key(offset_key), Some(Key::Commit("g", "t", 5)));
        assert_eq!(key(&offset_key[..9]), None);
        assert_eq!(key(b"\0\x02\0\x01g"), Some(Key::Group("g")));
        assert_eq!(key(b"\0\x03\0\x01g"), None);
    }

    #[test]
    fn a_commit_is_read_in_every_version() {
        let versions: [&[u8]; 5] = [
            b"\0\0\0\0\0\0\0\0\0F\0\x04note\0\0\0\0\0\0\0\x07",
            b"\0\x01\0\0\0\0\0\0\0F\0\x04note\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x08",
            b"\0\x02\0\0\0\0\0\0\0F\0\x04note\0\0\0\0\0\0\0\x07",
            b"\0\x03\0\0\0\0\0\0\0F\0\0\0\x02\0\x04note\0\0\0\0\0\0\0\x07",
            b"\0\x04\0\0\0\0\0\0\0F\0\0\0\x02\x05note\0\0\0\0\0\0\0\x07\
              \x01\0\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02",
        ];
        for bytes in versions {
            assert_eq!(commit(bytes), Some((70, "note")), "{bytes:?}");
        }
        let empty = b"\0\x04\0\0\0\0\0\0\0F\xff\xff\xff\xff\x01\0\0\0\0\0\0\0\x07\0";
        assert_eq!(commit(empty), Some((70, "")));
        let note = "n".repeat(130);
        let long = [&empty[..14], b"\x83\x01", note.as_bytes(), &empty[15..]].concat();
        assert_eq!(commit(&long), Some((70, &*note)));
        assert_eq!(commit(&long[..100]), None);
        assert_eq!(commit(b"\0\x05\0\0\0\0\0\0\0F\0\0\0\x02\x01\0\0\0\0\0\0\0\x07\0"), None);
    }

    #[test]
    fn a_generation_is_read_in_every_version() {
        // Partition 5 of s and 3 of t.
        let assignment =
            b"\0\x03\0\0\0\x02\0\x01s\0\0\0\x01\0\0\0\x05\0\x01t\0\0\0\x01\0\0\0\x03\xff\xff\xff\xff";
        let versions: [(&[u8], &[u8]); 5] = [
            (
                b"\0\0\0\x08consumer\0\0\0\x09\0\x05range\0\x01m\0\0\0\x02\
                  \0\x01m\0\x01c\0\x02/h\0\0\0\x05\0\0\0\x02\x01\x02\0\0\0 ",
                b"\0\x01n\0\x01c\0\x02/h\0\0\0\x05\0\0\0\x02\x01\x02\0\0\0\0",
            ),
            (
                b"\0\x01\0\x08consumer\0\0\0\x09\0\x05range\0\x01m\0\0\0\x02\
                  \0\x01m\0\x01c\0\x02/h\0\0\0\x06\0\0\0\x05\0\0\0\x02\x01\x02\0\0\0 ",
                b"\0\x01n\0\x01c\0\x02/h\0\0\0\x06\0\0\0\x05\0\0\0\x02\x01\x02\0\0\0\0",
            ),
            (
                b"\0\x02\0\x08consumer\0\0\0\x09\0\x05range\0\x01m\0\0\0\0\0\0\0\x09\0\0\0\x02\
                  \0\x01m\0\x01c\0\x02/h\0\0\0\x06\0\0\0\x05\0\0\0\x02\x01\x02\0\0\0 ",
                b"\0\x01n\0\x01c\0\x02/h\0\0\0\x06\0\0\0\x05\0\0\0\x02\x01\x02\0\0\0\0",
            ),
            (
                b"\0\x03\0\x08consumer\0\0\0\x09\0\x05range\0\x01m\0\0\0\0\0\0\0\x09\0\0\0\x02\
                  \0\x01m\0\x01i\0\x01c\0\x02/h\0\0\0\x06\0\0\0\x05\0\0\0\x02\x01\x02\0\0\0 ",
                b"\0\x01n\xff\xff\0\x01c\0\x02/h\0\0\0\x06\0\0\0\x05\0\0\0\x02\x01\x02\0\0\0\0",
            ),
            (
                b"\0\x04\x09consumer\0\0\0\x09\x06range\x02m\0\0\0\0\0\0\0\x09\x03\
                  \x02m\x02i\x02c\x03/h\0\0\0\x06\0\0\0\x05\x03\x01\x02!",
                b"\0\x02n\0\x02c\x03/h\0\0\0\x06\0\0\0\x05\x03\x01\x02\x01\0\0",
            ),
        ];
        for (before, after) in versions {
            let bytes = [before, assignment, after].concat();
            let (number, members) = generation(&bytes).expect("a known version");
            let shown: Vec<_> = members.iter().map(|m| (m.id, m.has("t", 3), m.has("t", 5))).collect();
            assert_eq!((number, shown), (9, vec![("m", true, false), ("n", false, false)]), "{before:?}");
            assert_eq!(generation(&bytes[..bytes.len() - after.len()]), None);
        }
        let left = b"\0\x03\0\x08consumer\0\0\0\x0a\xff\xff\xff\xff\0\0\0\0\0\0\0\x09\0\0\0\0";
        assert_eq!(generation(left), Some((10, vec![])));
    }
}
