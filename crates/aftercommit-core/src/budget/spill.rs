//! Temporary files for bodies that do not fit in memory. They have no name, so they disappear even after a crash.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

/// Bodies share a file up to this size, which saves descriptors. A file is freed with its last body.
const SEGMENT: u64 = 32 << 20;

#[derive(Debug, Default)]
pub(super) struct Spill {
    current: Mutex<Segment>,
    is_failing: AtomicBool,
}

/// The file being appended to.
#[derive(Debug, Default)]
struct Segment {
    file: Weak<Mutex<File>>,
    len: u64,
}

/// A body in a file.
#[derive(Debug)]
pub(super) struct Spilled {
    file: Arc<Mutex<File>>,
    offset: u64,
    len: usize,
}

impl Spill {
    /// Returns `None` after a failure, and logs the first of a series.
    pub(super) fn write(&self, body: &[u8]) -> Option<Spilled> {
        let written = self.append(body);
        let was_failing = self.is_failing.swap(written.is_err(), Ordering::Relaxed);
        if let (Err(error), false) = (&written, was_failing) {
            tracing::warn!(
                %error, directory = %std::env::temp_dir().display(),
                "failed to write a temporary file, so prefetched messages exceed the memory budget; set TMPDIR to a writable \
                 directory on disk, or lower the prefetch"
            );
        }
        written.ok()
    }

    fn append(&self, body: &[u8]) -> io::Result<Spilled> {
        let mut current = self.current.lock();
        let (file, offset) = match current.file.upgrade() {
            Some(file) if current.len < SEGMENT => (file, current.len),
            _ => (Arc::new(Mutex::new(tempfile::tempfile()?)), 0),
        };
        seek(&file, offset)?.write_all(body)?;
        *current = Segment { file: Arc::downgrade(&file), len: offset + body.len() as u64 };
        Ok(Spilled { file, offset, len: body.len() })
    }
}

impl Spilled {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn read(&self) -> io::Result<Bytes> {
        let mut body = vec![0; self.len];
        seek(&self.file, self.offset)?.read_exact(&mut body)?;
        Ok(body.into())
    }
}

fn seek(file: &Mutex<File>, offset: u64) -> io::Result<MutexGuard<'_, File>> {
    let mut file = file.lock();
    file.seek(SeekFrom::Start(offset))?;
    Ok(file)
}
