//! Whatever happens in whatever order: the shelf against a simple account of every message.

mod partition;

use std::collections::{BTreeMap, BTreeSet};

use aftercommit_core::{Acker, Redelivered};
use futures_util::FutureExt as _;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use super::*;
use partition::{Account, Of};

const PREFETCH: usize = 4;
const AHEAD: usize = 6;
const LONGEST: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
enum Step {
    Assign(i32),
    Put {
        number: i32,
        gap: i64,
    },
    /// Read anew from before.
    Rewind {
        number: i32,
        back: i64,
    },
    Pass {
        number: i32,
        gap: i64,
    },
    Take(usize),
    Ack(Index),
    GiveBack(Index, u64),
    /// Dropped unsettled, as a handler's task that ends.
    Forget(Index),
    Wait(u64),
    Leave(i32),
    End(i32),
    Commit,
}

fn step() -> impl Strategy<Value = Step> {
    let number = 0..3;
    prop_oneof![
        2 => number.clone().prop_map(Step::Assign),
        8 => (number.clone(), 0..3_i64).prop_map(|(number, gap)| Step::Put { number, gap }),
        1 => (number.clone(), 1..4_i64).prop_map(|(number, back)| Step::Rewind { number, back }),
        2 => (number.clone(), 0..3_i64).prop_map(|(number, gap)| Step::Pass { number, gap }),
        6 => (1..4_usize).prop_map(Step::Take),
        8 => any::<Index>().prop_map(Step::Ack),
        3 => (any::<Index>(), 0..60_u64).prop_map(|(at, seconds)| Step::GiveBack(at, seconds)),
        1 => any::<Index>().prop_map(Step::Forget),
        2 => (0..60_u64).prop_map(Step::Wait),
        1 => number.clone().prop_map(Step::Leave),
        1 => number.prop_map(Step::End),
        4 => Just(Step::Commit),
    ]
}

struct Out {
    number: i32,
    serial: u64,
    offset: i64,
    acker: Box<dyn Acker>,
}

struct World {
    shelf: Arc<Shelf>,
    accounts: BTreeMap<i32, Account>,
    out: Vec<Out>,
    leaving: Vec<(i32, u64, Arc<Assigned>)>,
    serials: u64,
    /// What the broker remembers as reserved, over all assignments.
    memory: BTreeMap<i32, i64>,
    /// Everything that was handed out and did not come back.
    had: BTreeSet<(i32, i64)>,
}

impl World {
    fn new() -> Self {
        let shelf = Arc::new(Shelf::new(PREFETCH, LONGEST, AHEAD, Bells::default()));
        let (accounts, out, leaving) = (BTreeMap::new(), Vec::new(), Vec::new());
        Self { shelf, accounts, out, leaving, serials: 0, memory: BTreeMap::new(), had: BTreeSet::new() }
    }

    fn assign(&mut self, number: i32) {
        self.shelf.assign(Partition::own(number));
        let reserved = self.memory.get(&number).copied();
        for assigned in self.shelf.unlearnt() {
            self.shelf.learn(&assigned, None, reserved);
        }
        self.begin(number, reserved.unwrap_or(i64::MIN));
    }

    fn begin(&mut self, number: i32, before: i64) -> &mut Account {
        self.serials += 1;
        let (serial, committed, granted) = (self.serials, i64::MIN, before);
        let account = Account { serial, committed, before, granted, ..Account::default() };
        self.accounts.insert(number, account);
        self.accounts.get_mut(&number).expect("it was inserted")
    }

    fn put(&mut self, number: i32, offset: i64) {
        // The poller asks first.
        let partition = Partition::own(number);
        if self.shelf.room() == 0 || !self.shelf.may_run(partition) {
            return;
        }
        self.shelf.put(partition, offset, Message::new(format!("{number}/{offset}")));
        let account = match self.accounts.get_mut(&number) {
            Some(account) if offset < account.next => {
                let before = account.before.max(account.granted);
                self.begin(number, before)
            }
            Some(account) => account,
            None => unreachable!("what is not assigned may not run"),
        };
        if account.messages.is_empty() {
            account.committed = offset;
        }
        account.messages.insert(offset, if offset < account.granted { Of::Ready } else { Of::Waiting });
        account.next = offset + 1;
    }

    fn take(&mut self, max: usize) -> Result<(), TestCaseError> {
        let now = Instant::now();
        let due = |of: &Of| matches!(of, Of::Ready) || matches!(of, Of::Held(due) if *due <= now);
        let waiting =
            self.accounts.values().flat_map(|account| account.messages.values()).filter(|of| due(of)).count();
        let Some(taken) = self.shelf.take(max).now_or_never() else {
            prop_assert_eq!(waiting, 0, "messages are lost");
            return Ok(());
        };
        let taken = taken.expect("it neither failed nor was it closed");
        prop_assert_eq!(taken.len(), max.min(waiting));
        for delivery in taken {
            let body =
                String::from_utf8(delivery.message.body.clone().expect("a body").to_vec()).expect("text");
            let (number, offset) = body.split_once('/').expect("a place");
            let (number, offset) = (number.parse().expect("a number"), offset.parse().expect("an offset"));
            let account = self.accounts.get_mut(&number);
            let Some(account) = account.filter(|account| !account.leaving) else {
                return Err(TestCaseError::fail(format!("{body} of a partition that is leaving")));
            };
            let earlier = account.messages.range(..offset).any(|(_, of)| *of == Of::Ready);
            let of = account.messages.get_mut(&offset).expect("it was put");
            prop_assert!(due(of), "{} is handed out and was {:?}", body, of);
            prop_assert!(*of != Of::Ready || !earlier, "{} before an earlier one", body);
            let said = match *of {
                Of::Held(_) => Redelivered::Yes,
                _ if offset < account.before => Redelivered::Unknown,
                _ => Redelivered::No,
            };
            prop_assert_eq!(delivery.redelivered, said, "of {}", body);
            let is_first = self.had.insert((number, offset));
            prop_assert!(said != Redelivered::No || is_first, "{} had been handed out before", body);
            *of = Of::Out;
            let serial = account.serial;
            self.out.push(Out { number, serial, offset, acker: delivery.into_acker() });
        }
        Ok(())
    }

    /// The account that a delivery belongs to, as long as that assignment lasts.
    fn of(&mut self, number: i32, serial: u64) -> Option<&mut Account> {
        self.accounts.get_mut(&number).filter(|account| account.serial == serial)
    }

    fn pick(&mut self, at: Index) -> Option<Out> {
        (!self.out.is_empty()).then(|| self.out.swap_remove(at.index(self.out.len())))
    }

    #[expect(clippy::disallowed_methods, reason = "ack itself is tested")]
    fn ack(&mut self, out: Out) -> Result<(), TestCaseError> {
        let Out { number, serial, offset, acker } = out;
        let answer = acker.ack().now_or_never();
        let Some(account) = self.of(number, serial) else {
            prop_assert!(matches!(answer, Some(Err(SettleError::Lost { .. }))), "{:?}", answer);
            return Ok(());
        };
        let is_lowest = account.lowest_open() == Some(offset);
        account.messages.insert(offset, Of::Settled);
        match answer {
            None => prop_assert!(is_lowest, "it waits for a commit that does not cover it"),
            Some(answer) => prop_assert!(!is_lowest && matches!(answer, Ok(Settled::Staged)), "{:?}", answer),
        }
        Ok(())
    }

    fn give_back(&mut self, out: Out, seconds: u64) -> Result<(), TestCaseError> {
        let Out { number, serial, offset, acker } = out;
        let delay = Duration::from_secs(seconds);
        let answer = acker.give_back(Redelivery::After(delay)).now_or_never().expect("it does not wait");
        match self.of(number, serial) {
            Some(account) if !account.leaving => {
                prop_assert!(matches!(answer, Ok(Settled::Staged)), "{:?}", answer);
                account.messages.insert(offset, Of::Held(Instant::now() + delay));
            }
            account => {
                prop_assert!(matches!(answer, Err(SettleError::Lost { .. })), "{:?}", answer);
                account.into_iter().for_each(|account| {
                    account.messages.insert(offset, Of::Gone);
                });
            }
        }
        Ok(())
    }

    fn leave(&mut self, number: i32) {
        let left = self.shelf.leave(&[Partition::own(number)]);
        if let Some(account) = self.accounts.get_mut(&number) {
            account.leaving = true;
            let back = account.messages.iter().filter(|(_, of)| matches!(of, Of::Held(_)));
            for (offset, _) in back {
                self.had.remove(&(number, *offset));
            }
            account.forget_what_lies_here();
            let serial = account.serial;
            self.leaving.extend(left.into_iter().map(|assigned| (number, serial, assigned)));
        }
    }

    /// The process goes on, and nobody in it has anything of the partition.
    fn clear(&mut self, number: i32, serial: u64, assigned: &Arc<Assigned>) -> Result<(), TestCaseError> {
        self.shelf.clear(std::slice::from_ref(assigned));
        if assigned.out() == 0
            && let Some(account) = self.accounts.get(&number).filter(|account| account.serial == serial)
        {
            let back = account.messages.iter().filter(|(_, of)| **of == Of::Gone);
            for (offset, _) in back {
                self.had.remove(&(number, *offset));
            }
        }
        self.commit()
    }

    fn end(&mut self, number: i32) -> Result<(), TestCaseError> {
        let (over, kept) =
            std::mem::take(&mut self.leaving).into_iter().partition(|(left, ..)| *left == number);
        self.leaving = kept;
        let over: Vec<(i32, u64, Arc<Assigned>)> = over;
        for (number, serial, assigned) in over {
            self.clear(number, serial, &assigned)?;
            self.shelf.end(&[assigned]);
            if self.of(number, serial).is_some() {
                self.accounts.remove(&number);
            }
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<(), TestCaseError> {
        for due in self.shelf.due(|all| all) {
            self.shelf.committed(&due);
            let number = due.assigned.partition().number;
            self.memory.insert(number, due.reserved.max(due.position));
            let account = self.accounts.get_mut(&number).expect("it is assigned");
            prop_assert!(account.leaving || due.reserved >= account.next, "some still wait");
            account.committed = due.position.max(account.committed);
            account.grant(due.reserved);
        }
        Ok(())
    }

    async fn step(&mut self, step: Step) -> Result<(), TestCaseError> {
        match step {
            Step::Assign(number) => self.assign(number),
            Step::Put { number, gap } => {
                let next = self.accounts.get(&number).map(|account| account.next);
                self.put(number, next.unwrap_or_default() + gap);
            }
            Step::Rewind { number, back } => {
                let next = self.accounts.get(&number).map(|account| account.next);
                self.put(number, (next.unwrap_or_default() - back).max(0));
            }
            Step::Pass { number, gap } => {
                let account = self.accounts.get_mut(&number);
                let position = account.as_ref().map_or(0, |account| account.next) + gap;
                self.shelf.pass(Partition::own(number), position);
                if let Some(account) =
                    account.filter(|account| !account.leaving && !account.messages.is_empty())
                {
                    account.next = position;
                }
            }
            Step::Take(max) => self.take(max)?,
            Step::Ack(at) => {
                if let Some(out) = self.pick(at) {
                    self.ack(out)?;
                }
            }
            Step::GiveBack(at, seconds) => {
                if let Some(out) = self.pick(at) {
                    self.give_back(out, seconds)?;
                }
            }
            Step::Forget(at) => {
                if let Some(out) = self.pick(at)
                    && let Some(account) = self.of(out.number, out.serial)
                {
                    account.messages.insert(out.offset, Of::Gone);
                }
            }
            Step::Wait(seconds) => tokio::time::advance(Duration::from_secs(seconds)).await,
            Step::Leave(number) => self.leave(number),
            Step::End(number) => self.end(number)?,
            Step::Commit => self.commit()?,
        }
        self.holds()
    }

    fn holds(&self) -> Result<(), TestCaseError> {
        let news: BTreeMap<_, _> = self
            .shelf
            .news()
            .into_iter()
            .map(|(assigned, position)| (assigned.partition().number, position))
            .collect();
        let told = self.accounts.iter().filter(|(_, account)| !account.messages.is_empty());
        let told = told.map(|(number, account)| (*number, account.position(), account.committed));
        let wanted: BTreeMap<_, _> = told
            .filter(|(_, position, committed)| position > committed)
            .map(|(number, position, _)| (number, position))
            .collect();
        prop_assert_eq!(news, wanted, "what is committed next");
        let open: usize = self.accounts.values().map(Account::open).sum();
        prop_assert!(open <= PREFETCH, "{} are open", open);
        prop_assert_eq!(self.shelf.room(), PREFETCH - open);
        for number in 0..3 {
            let account = self.accounts.get(&number);
            let may = account.is_some_and(|account| !account.leaving && account.ahead() < AHEAD);
            prop_assert_eq!(self.shelf.may_run(Partition::own(number)), may, "whether {} may run", number);
        }
        for out in &self.out {
            let account = self.accounts.get(&out.number).filter(|account| account.serial == out.serial);
            prop_assert_eq!(out.acker.is_lost(), account.is_none_or(|account| account.leaving));
        }
        for (number, serial, assigned) in &self.leaving {
            let out = self.out.iter().filter(|out| (out.number, out.serial) == (*number, *serial)).count();
            prop_assert_eq!(assigned.out(), out, "in somebody's hands");
        }
        Ok(())
    }
}

proptest! {
    #[test]
    fn it_agrees_with_the_account_of_every_message(steps in vec(step(), 1..120)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let mut world = World::new();
            for step in steps {
                world.step(step).await?;
            }
            // What is open and neither out nor gone comes in the end.
            tokio::time::advance(LONGEST).await;
            world.commit()?;
            world.take(PREFETCH)
        })?;
    }
}
