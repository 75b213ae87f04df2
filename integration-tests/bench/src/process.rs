//! Resource usage of a process and of the machine.

use std::fs;
use std::time::Duration;

use crate::error::{Error, Result};

/// The highest resident memory of a process so far, in MiB.
pub(crate) fn peak_memory(pid: u32) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")).and_then(|kib| kib.parse::<f64>().ok());
    kib.map(|kib| kib / 1024.0).ok_or_else(|| Error::new("failed to parse VmHWM in the process's status"))
}

/// The user and system CPU time of all threads.
pub(crate) fn cpu() -> Result<Duration> {
    // Linux reports it in hundredths of a second, regardless of the kernel's tick rate.
    const TICK: Duration = Duration::from_millis(10);
    let stat = fs::read_to_string("/proc/self/stat")?;
    // The command name may contain anything, so count fields from its closing parenthesis.
    let fields = stat.rsplit_once(')').map(|(_, rest)| rest.split_whitespace().skip(11).take(2));
    let ticks = fields.and_then(|fields| fields.map(|field| field.parse::<u32>().ok()).sum::<Option<u32>>());
    ticks.map(|ticks| TICK * ticks).ok_or_else(|| Error::new("failed to parse /proc/self/stat"))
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
}
