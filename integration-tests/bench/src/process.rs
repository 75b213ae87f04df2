//! Resource usage of a process and of the machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::error::{Error, Result};

/// The CPU time of one thread, which any other thread can read while it runs.
#[derive(Clone, Debug)]
pub(crate) struct ThreadClock {
    stat_file: PathBuf,
}

impl ThreadClock {
    /// The clock of the calling thread.
    pub(crate) fn current() -> Result<Self> {
        // The link's target depends on the thread that follows it, so it is resolved here.
        Ok(Self { stat_file: fs::canonicalize("/proc/thread-self/stat")? })
    }

    /// The thread's user and system CPU time.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        cpu_in(&self.stat_file)
    }
}

/// The highest resident memory of a process so far, in MiB.
pub(crate) fn peak_memory(pid: u32) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).and_then(|kib| kib.parse::<f64>().ok());
    kib.map(|kib| kib / 1024.0).ok_or_else(|| Error::new("failed to parse VmHWM in the process's status"))
}

/// The user and system CPU time of all threads.
pub(crate) fn cpu() -> Result<Duration> {
    cpu_in(Path::new("/proc/self/stat"))
}

fn cpu_in(stat_file: &Path) -> Result<Duration> {
    // Linux reports it in hundredths of a second, regardless of the kernel's tick rate.
    const TICK: Duration = Duration::from_millis(10);
    let stat = fs::read_to_string(stat_file)?;
    // The command name may contain anything, so count fields from its closing parenthesis.
    let fields = stat.rsplit_once(')').map(|(_, rest)| rest.split_whitespace().skip(11).take(2));
    let ticks = fields.and_then(|fields| fields.map(|field| field.parse::<u32>().ok()).sum::<Option<u32>>());
    ticks
        .map(|ticks| TICK * ticks)
        .ok_or_else(|| Error::new(format!("failed to parse {}", stat_file.display())))
}

/// Waits a few seconds at most for the machine to become idle. After a queue is filled, brokers keep flushing and compiling.
pub(crate) async fn wait_until_idle() -> Result<()> {
    const SAMPLE: Duration = Duration::from_millis(200);
    const MAX_SAMPLES: usize = 20;
    for _ in 0..MAX_SAMPLES {
        let (idle_before, all_before) = machine_ticks()?;
        tokio::time::sleep(SAMPLE).await;
        let (idle, all) = machine_ticks()?;
        if (idle - idle_before) * 5 >= (all - all_before) * 4 {
            break;
        }
    }
    Ok(())
}

/// Idle and total CPU time of the machine.
fn machine_ticks() -> Result<(u64, u64)> {
    let stat = fs::read_to_string("/proc/stat")?;
    let ticks: Vec<u64> =
        stat.split_whitespace().skip(1).take(7).map_while(|field| field.parse().ok()).collect();
    let idle = ticks.get(3).ok_or_else(|| Error::new("failed to parse the CPU times in /proc/stat"))?;
    Ok((*idle, ticks.iter().sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_and_cpu_statistics_are_readable() {
        assert!(peak_memory(std::process::id()).unwrap() > 0.1);
        let (idle, all) = machine_ticks().unwrap();
        assert!(idle < all);
        let before = cpu().unwrap();
        while cpu().unwrap() == before {
            std::hint::spin_loop();
        }
    }

    #[test]
    fn thread_clock_shows_its_own_thread_to_another() {
        let clock = ThreadClock::current().unwrap();
        while clock.cpu().unwrap() < Duration::from_millis(50) {
            std::hint::spin_loop();
        }
        let reader = std::thread::spawn(move || clock.cpu().unwrap());
        assert!(reader.join().unwrap() >= Duration::from_millis(50));
    }
}
