//! Reports a subscription's lag and progress as the emulated broker does.

use aftercommit_core::BrokerError;
use aftercommit_core::driver::Progress;
use aftercommit_core::driver::progress::Position;

use crate::config::Distribution;
use crate::server::partition::PartitionId;
use crate::server::queue::Queue;
use crate::server::state::State;

impl State {
    pub(crate) fn lag(&mut self, source: &str) -> Result<Option<u64>, BrokerError> {
        let lag = match self.distribution {
            Distribution::Competing => {
                self.queues.get(source).map(Queue::depth).map(|depth| depth.ready + depth.unsettled)
            }
            Distribution::SingleActive => {
                self.drain_tiers(source);
                Some(self.require_queue(source)?.depth().ready)
            }
            Distribution::Partitioned(_) => {
                let own = self.require_queue(source)?.partitions.iter().filter(|(id, _)| id.tier.is_none());
                Some(own.map(|(_, partition)| partition.remaining.len()).sum())
            }
        };
        Ok(lag.map(|lag| lag as u64))
    }

    pub(crate) fn progress(&mut self, source: &str) -> Result<Progress, BrokerError> {
        if !self.distribution.is_partitioned() {
            let unknown = || Progress::Unknown(format!("the queue {source} does not exist; declare it"));
            return Ok(self.lag(source)?.map_or_else(unknown, Progress::Depth));
        }
        let queue = self.require_queue(source)?;
        let tiers = self.queues.iter().filter(|(_, tier)| tier.is_tier_of(source));
        let mut positions = Vec::new();
        for (name, tier) in
            [(source, None)].into_iter().chain(tiers.map(|(name, tier)| (&**name, Some(tier))))
        {
            for number in 0..self.partition_count(source) {
                let id = PartitionId { tier: tier.and_then(Queue::tier_delay), number };
                let remaining =
                    |queue: &Queue| queue.partitions.get(&id).map_or(0, |it| it.remaining.len() as u64);
                let next = queue.partitions.get(&id).map_or(0, |partition| partition.committed);
                let end = next + remaining(queue) + tier.map_or(0, remaining);
                positions.push(Position::new(format!("{name}/{number}"), next, end));
            }
        }
        Ok(Progress::Acknowledged(positions))
    }
}
