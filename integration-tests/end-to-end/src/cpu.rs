//! The CPU use of a process.

use std::time::Duration;

use rustix::param::clock_ticks_per_second;

/// The CPU time that a process has used.
#[must_use]
pub fn cpu_time(process: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("a process");
    // The second field is a name, which may have spaces. The 14th and 15th are times in ticks.
    let (_, fields) = stat.rsplit_once(')').expect("a name");
    let ticks =
        fields.split_whitespace().skip(11).take(2).map(|ticks| ticks.parse::<u64>().expect("a number"));
    Duration::from_millis(ticks.sum::<u64>() * 1000 / clock_ticks_per_second())
}
