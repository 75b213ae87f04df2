//! Deliveries between the sessions and `recv`, and the account of what is settled.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aftercommit_core::{Delivery, Message, Redelivered, Redelivery, Settled, Waiting};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};

use super::generation::Line;
use crate::acker::PulsarAcker;
use crate::source::entries::{Entries, EntryId, Member, Settling};

/// A message as it came.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) member: Member,
    /// How many messages its entry has.
    pub(super) size: u32,
    pub(super) message: Message,
    /// Before this nobody is to have it, as its producer wished.
    pub(super) due: Option<Instant>,
    pub(super) redelivered: Redelivered,
}

/// A delivery that nobody holds.
#[derive(Debug)]
pub(crate) struct Item {
    message: Arc<Message>,
    member: Member,
    line: Arc<Line>,
    /// Whether it has a place of the prefetch.
    is_out: bool,
    /// Whether `recv` has returned it before.
    was_returned: bool,
    due: Option<Instant>,
    redelivered: Redelivered,
}

impl Item {
    pub(crate) fn line(&self) -> &Line {
        &self.line
    }

    fn hand_out(self, shelf: &Arc<Shelf>) -> Delivery {
        let (message, redelivered) = (Arc::clone(&self.message), self.redelivered);
        Delivery::new(message, redelivered, Box::new(PulsarAcker::new(self, Arc::clone(shelf))))
    }
}

/// An entry that is settled whole, and that the broker has not heard of.
#[derive(Debug)]
pub(super) struct Settlement {
    pub(super) entry: EntryId,
    /// How many messages it has.
    pub(super) size: usize,
    since: Instant,
    answer: Option<oneshot::Sender<Settled>>,
}

impl Settlement {
    /// Tells who waits for it how far it got. Nobody may.
    pub(super) fn say(&mut self, settled: Settled) {
        if let Some(answer) = self.answer.take() {
            let _ = answer.send(settled);
        }
    }
}

/// How things stand for one session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// How many messages wait to be handed out, of all sessions.
    pub(super) ready: usize,
    /// How many messages are settled without the broker knowing, of this session.
    pub(super) settled: usize,
    /// Since when the first of them.
    pub(super) since: Option<Instant>,
    /// Whether others are in hand that may settle soon.
    pub(super) has_others: bool,
    /// Whether another message may be taken from the client.
    pub(super) has_room: bool,
}

/// Everything that is unsettled in this client: no more than the prefetch is handed out. What waits here beyond it came
/// while the broker was told of settlements.
#[derive(Debug)]
pub(crate) struct Shelf {
    prefetch: usize,
    longest: Duration,
    state: Mutex<State>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct State {
    waiting: Waiting<Item, Instant>,
    accounts: HashMap<u64, Account>,
    numbers: u64,
    /// A session left messages where they were, because there was no room.
    starved: bool,
}

/// What is known of one generation.
#[derive(Debug)]
struct Account {
    line: Arc<Line>,
    entries: Entries,
    /// Handed out and not settled, held ones included.
    out: usize,
    /// Arrived and never returned by `recv`.
    unreturned: usize,
    settled: Vec<Settlement>,
}

impl Shelf {
    pub(crate) fn new(prefetch: usize, longest: Duration) -> Self {
        Self { prefetch, longest, state: Mutex::default(), filled: Notify::new() }
    }

    /// The longest delay that a delivery may be given back for.
    pub(crate) const fn longest(&self) -> Duration {
        self.longest
    }

    pub(super) const fn prefetch(&self) -> usize {
        self.prefetch
    }

    /// A generation begins.
    pub(super) fn begin(&self) -> Arc<Line> {
        let mut state = self.lock();
        let number = state.numbers;
        state.numbers += 1;
        let line = Arc::new(Line::new(number));
        let account = Account {
            line: Arc::clone(&line),
            entries: Entries::default(),
            out: 0,
            unreturned: 0,
            settled: Vec::new(),
        };
        state.accounts.insert(number, account);
        line
    }

    /// Lays down a message, unless it is here already.
    pub(super) fn put(&self, line: &Arc<Line>, arrival: Arrival) {
        let Arrival { member, size, message, due, redelivered } = arrival;
        let mut state = self.lock();
        let Some(account) = state.accounts.get_mut(&line.number()) else { return };
        if !account.entries.arrive(member, size) {
            tracing::debug!(?member, "a message that is in hand came once more");
            return;
        }
        account.unreturned += 1;
        let (message, line) = (Arc::new(message), Arc::clone(line));
        let item = Item { message, member, line, is_out: false, was_returned: false, due, redelivered };
        state.waiting.put(item);
        drop(state);
        self.filled.notify_one();
    }

    /// Waits for deliveries. Cancel safe: nothing is taken before the answer.
    pub(super) async fn take(self: &Arc<Self>, max: usize) -> Vec<Delivery> {
        loop {
            let due = {
                let mut state = self.lock();
                match state.take(max, self.prefetch, Instant::now()) {
                    Ok(items) => {
                        drop(state);
                        return items.into_iter().map(|item| item.hand_out(self)).collect();
                    }
                    Err(due) => due,
                }
            };
            tokio::select! {
                () = self.filled.notified() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Notes that a delivery is settled. Its place is free. `Ok(None)`: others of its entry are open; `Err`: its line has
    /// ended.
    pub(crate) fn settle(&self, item: &Item) -> Result<Option<oneshot::Receiver<Settled>>, ()> {
        let mut state = self.lock();
        let ready = state.waiting.ready();
        let account = state.accounts.get_mut(&item.line.number()).ok_or(())?;
        let waits = match account.entries.settle(item.member) {
            Settling::Unknown => return Err(()),
            Settling::Open => None,
            Settling::Complete(size) => {
                let (answer, answered) = oneshot::channel();
                account.settled.push(Settlement {
                    entry: item.member.entry,
                    size: size as usize,
                    since: Instant::now(),
                    answer: Some(answer),
                });
                Some(answered)
            }
        };
        account.out = account.out.saturating_sub(1);
        // What the session does next hangs on the first one and the last one, and on how many there are where too many
        // messages wait.
        let is_first = waits.is_some() && account.settled.len() == 1;
        if is_first
            || account.out == 0 && !account.settled.is_empty()
            || waits.is_some() && ready > self.prefetch
        {
            account.line.ring();
        }
        state.offer(self.prefetch);
        drop(state);
        if ready > 0 {
            self.filled.notify_one();
        }
        Ok(waits)
    }

    /// Takes a delivery back, to hand it out again from here; `Err` if its line has ended.
    pub(crate) fn give_back(&self, mut item: Item, when: Redelivery) -> Result<Settled, ()> {
        let mut state = self.lock();
        if !state.accounts.contains_key(&item.line.number()) {
            return Err(());
        }
        let delay = match when {
            Redelivery::Now => Duration::ZERO,
            Redelivery::After(delay) => delay,
        };
        item.redelivered = Redelivered::Yes;
        state.waiting.hold(item, Instant::now() + delay);
        drop(state);
        self.filled.notify_one();
        Ok(Settled::Staged)
    }

    pub(super) fn load(&self, line: &Line) -> Load {
        let mut state = self.lock();
        let (ready, has_room) = (state.waiting.ready(), state.has_room(self.prefetch));
        state.starved |= !has_room;
        let account = state.accounts.get(&line.number());
        let settled = account.map_or(&[][..], |account| &account.settled);
        Load {
            ready,
            has_others: ready > 0 || account.is_some_and(|account| account.out > 0),
            settled: settled.iter().map(|settlement| settlement.size).sum(),
            since: settled.first().map(|settlement| settlement.since),
            has_room,
        }
    }

    /// Whether `recv` has returned all of a backlog of this many entries, which the broker counted before this call.
    ///
    /// Settled entries are left out: the broker may or may not have counted them, and an error must be on the side of `false`.
    pub(super) fn has_returned(&self, backlog: u64) -> bool {
        let state = self.lock();
        let held: usize = state.accounts.values().map(|account| account.entries.arrived()).sum();
        held as u64 >= backlog && state.accounts.values().all(|account| account.unreturned == 0)
    }

    /// What is to be told to the broker.
    pub(super) fn settled(&self, line: &Line) -> Vec<Settlement> {
        let mut state = self.lock();
        state
            .accounts
            .get_mut(&line.number())
            .map(|account| std::mem::take(&mut account.settled))
            .unwrap_or_default()
    }

    /// The broker is told later: nobody waits for it.
    pub(super) fn stage(&self, line: &Line) {
        let mut state = self.lock();
        if let Some(account) = state.accounts.get_mut(&line.number()) {
            account.settled.iter_mut().for_each(|settlement| settlement.say(Settled::Staged));
        }
    }

    /// Ends a line: what it brought and nobody holds is dropped, ackers that are out are lost.
    pub(super) fn end(&self, line: &Line) {
        let mut state = self.lock();
        line.end();
        state.accounts.remove(&line.number());
        state.waiting.retain(|item| item.line.number() != line.number());
        state.offer(self.prefetch);
        drop(state);
        self.filled.notify_one();
    }

    /// Ends all lines.
    pub(super) fn end_all(&self) {
        let lines: Vec<_> = self.lock().accounts.values().map(|account| Arc::clone(&account.line)).collect();
        lines.iter().for_each(|line| self.end(line));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn out(&self) -> usize {
        self.accounts.values().map(|account| account.out).sum()
    }

    fn take(&mut self, max: usize, prefetch: usize, now: Instant) -> Result<Vec<Item>, Option<Instant>> {
        loop {
            let room = prefetch.saturating_sub(self.out());
            let mut taken = Vec::new();
            for mut item in self.waiting.take_fresh(max, room, now)? {
                if !item.is_out {
                    item.is_out = true;
                    if let Some(account) = self.accounts.get_mut(&item.line.number()) {
                        account.out += 1;
                    }
                }
                // It waits with a place of the prefetch: else any number of them would be taken from the broker.
                if let Some(due) = item.due.take().filter(|due| *due > now) {
                    self.waiting.hold(item, due);
                    continue;
                }
                if !std::mem::replace(&mut item.was_returned, true)
                    && let Some(account) = self.accounts.get_mut(&item.line.number())
                {
                    account.unreturned -= 1;
                }
                taken.push(item);
            }
            if !taken.is_empty() {
                return Ok(taken);
            }
        }
    }

    fn has_room(&self, prefetch: usize) -> bool {
        self.waiting.ready() + self.out() < prefetch
    }

    /// Wakes the sessions that found no room, if there is some.
    fn offer(&mut self, prefetch: usize) {
        if self.starved && self.has_room(prefetch) {
            self.starved = false;
            self.accounts.values().for_each(|account| account.line.ring());
        }
    }
}

#[cfg(test)]
mod tests;
