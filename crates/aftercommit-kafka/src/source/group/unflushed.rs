use std::fmt;
use std::time::Duration;

/// Why what is settled is not committed, in words: an operator shall see whether the broker, the group or the client
/// held it up.
#[derive(Debug)]
pub(crate) struct Unflushed {
    /// Partitions, as an operator knows them.
    pub(crate) positions: Vec<(String, i64)>,
    /// For how long a commit has been under way.
    pub(crate) waiting: Option<Duration>,
    /// Why the last commit failed that was answered.
    pub(crate) failed: Option<String>,
    pub(crate) has_lost_brokers: bool,
}

impl fmt::Display for Unflushed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.positions.is_empty() {
            f.write_str("no partition is left")?;
        }
        for (at, (partition, position)) in self.positions.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{partition} up to {position}")?;
        }
        match self.waiting {
            Some(waiting) => write!(f, "; a commit has had no answer for {:.1} s", waiting.as_secs_f64())?,
            None => f.write_str("; no commit is under way")?,
        }
        if let Some(failed) = &self.failed {
            write!(f, "; the last one failed: {failed}")?;
        }
        if self.has_lost_brokers {
            f.write_str("; the client has forgotten all brokers")?;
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
    fn it_says_what_is_left_and_for_how_long_nobody_answered() {
        let waiting = Some(Duration::from_millis(9_870));
        let text = Unflushed { waiting, ..unflushed(&[(0, 5), (2, 17)]) }.to_string();
        assert_eq!(text, "partition 0 up to 5, partition 2 up to 17; a commit has had no answer for 9.9 s");
    }

    #[test]
    fn it_says_why_commits_failed() {
        let failed = Some("Broker: Not coordinator".to_owned());
        let text = Unflushed { failed, has_lost_brokers: true, ..unflushed(&[(1, 3)]) }.to_string();
        assert_eq!(
            text,
            "partition 1 up to 3; no commit is under way; the last one failed: Broker: Not coordinator; \
             the client has forgotten all brokers"
        );
    }

    #[test]
    fn partitions_that_left_meanwhile_are_not_invented() {
        assert_eq!(unflushed(&[]).to_string(), "no partition is left; no commit is under way");
    }
}
