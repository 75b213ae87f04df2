use std::fmt;
use std::time::Duration;

/// Explains a failed final commit, so that an operator can tell whether the broker, the group or the client caused it.
#[derive(Debug)]
pub(crate) struct Unflushed {
    /// Partition names and their settled positions.
    pub(crate) positions: Vec<(String, i64)>,
    /// How long the current commit has been in flight.
    pub(crate) waiting: Option<Duration>,
    /// Why the last completed commit failed.
    pub(crate) failed: Option<String>,
    pub(crate) has_lost_brokers: bool,
}

impl fmt::Display for Unflushed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.positions.is_empty() {
            f.write_str("no partition is still assigned")?;
        }
        for (at, (partition, position)) in self.positions.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{partition} up to {position}")?;
        }
        match self.waiting {
            Some(waiting) => write!(f, "; a commit has had no response for {:.1} s", waiting.as_secs_f64())?,
            None => f.write_str("; no commit is in flight")?,
        }
        if let Some(failed) = &self.failed {
            write!(f, "; the last one failed: {failed}")?;
        }
        if self.has_lost_brokers {
            f.write_str("; the client lost its broker list")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unflushed(positions: &[(i32, i64)]) -> Unflushed {
        let positions = positions.iter().map(|(number, position)| (format!("partition {number}"), *position));
        Unflushed { positions: positions.collect(), waiting: None, failed: None, has_lost_brokers: false }
    }

    #[test]
    fn message_lists_the_positions_and_the_age_of_the_pending_commit() {
        let waiting = Some(Duration::from_millis(9_870));
        let text = Unflushed { waiting, ..unflushed(&[(0, 5), (2, 17)]) }.to_string();
        assert_eq!(text, "partition 0 up to 5, partition 2 up to 17; a commit has had no response for 9.9 s");
    }

    #[test]
    fn message_includes_the_last_commit_failure() {
        let failed = Some("Broker: Not coordinator".to_owned());
        let text = Unflushed { failed, has_lost_brokers: true, ..unflushed(&[(1, 3)]) }.to_string();
        assert_eq!(
            text,
            "partition 1 up to 3; no commit is in flight; the last one failed: Broker: Not coordinator; \
             the client lost its broker list"
        );
    }

    #[test]
    fn message_reports_when_no_partition_is_assigned() {
        assert_eq!(unflushed(&[]).to_string(), "no partition is still assigned; no commit is in flight");
    }
}
