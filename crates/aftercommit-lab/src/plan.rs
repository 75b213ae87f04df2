//! The demo's publishing order and crash points.

use serde::{Deserialize, Serialize};

use crate::order::Order;

/// Where a consumer process exits with 137.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum CrashAt {
    /// After the commit, before the acknowledgement.
    BeforeConfirm,
    /// After the handler's write, before the commit.
    InHandler,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Crash {
    pub(crate) at: CrashAt,
    /// Crashes when this process reaches the point for the nth time, counting from 0.
    pub(crate) nth: usize,
}

/// The same seed gives the same plan on every machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) sends: Vec<Order>,
    pub(crate) crashes: Vec<Crash>,
}

pub(crate) const ORDERS: u32 = 1000;
/// How many orders are sent twice.
pub(crate) const DUPLICATES: usize = 200;

impl Plan {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = SplitMix64(seed);
        let mut sends: Vec<Order> = (1..=ORDERS).map(Order).collect();
        rng.shuffle(&mut sends);
        let twice: Vec<Order> = sends[..DUPLICATES].to_vec();
        rng.shuffle(&mut sends);
        for order in twice {
            let at = rng.below(sends.len() + 1);
            sends.insert(at, order);
        }
        let mut kinds =
            [CrashAt::BeforeConfirm, CrashAt::BeforeConfirm, CrashAt::BeforeConfirm, CrashAt::InHandler];
        rng.shuffle(&mut kinds);
        // The sum is below the number of orders, so every crash point is reached.
        let crashes = kinds.map(|at| Crash { at, nth: 20 + rng.below(180) }).to_vec();
        Self { sends, crashes }
    }
}

/// The orders that are sent twice.
pub(crate) fn twice(sends: &[Order]) -> Vec<Order> {
    let mut sorted = sends.to_vec();
    sorted.sort_unstable();
    sorted.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect()
}

/// Implemented here so that a dependency upgrade cannot change what a seed means.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, limit: usize) -> usize {
        let limit = u64::try_from(limit).unwrap_or(u64::MAX).max(1);
        usize::try_from(self.next() % limit).unwrap_or(0)
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.below(last + 1);
            items.swap(last, other);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn plan_sends_two_hundred_of_a_thousand_orders_twice() {
        for seed in [0, 1, 42, u64::MAX] {
            let plan = Plan::of_seed(seed);
            let mut counts = BTreeMap::new();
            plan.sends.iter().for_each(|order| *counts.entry(order).or_insert(0) += 1);
            assert_eq!((plan.sends.len(), counts.len()), (1200, 1000));
            assert_eq!(counts.values().filter(|count| **count == 2).count(), 200);
            assert!(twice(&plan.sends).iter().all(|order| counts[order] == 2));
            assert_eq!(twice(&plan.sends).len(), 200);
            let before = plan.crashes.iter().filter(|crash| crash.at == CrashAt::BeforeConfirm).count();
            assert_eq!((before, plan.crashes.len()), (3, 4));
            assert!(plan.crashes.iter().map(|crash| crash.nth + 1).sum::<usize>() < 1000);
        }
    }

    #[test]
    fn seed_determines_the_plan() {
        assert_eq!(Plan::of_seed(7), Plan::of_seed(7));
        assert_ne!(Plan::of_seed(7), Plan::of_seed(8));
        assert_eq!(SplitMix64(0).next(), 0xe220_a839_7b1d_cdaf, "the published first number of the seed 0");
    }
}
