//! Fewer offset commits under load. Each costs the broker a replicated write, and no lane waits for one.

use std::thread;
use std::time::Duration;

use crate::source::buffer::DeliveryBuffer;

const STEP: Duration = Duration::from_millis(5);

/// The next commit is postponed by at most this many steps.
const MAX_STEPS: usize = 10;

/// Fewer settlements during a commit or a step mean a slow stream, or a caller that waits for each commit.
const MIN_SETTLEMENTS: usize = 5;

/// Called after a commit. Postpones the next one while settlements keep arriving.
pub(super) fn pace(buffer: &DeliveryBuffer) {
    for _ in 0..MAX_STEPS {
        if buffer.take_settlements() < MIN_SETTLEMENTS || !buffer.can_postpone_commit() {
            return;
        }
        thread::sleep(STEP);
    }
}
