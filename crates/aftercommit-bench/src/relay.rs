//! The way out: relays that empty an outbox, and a loop that only publishes.

mod outbox;

use std::sync::Arc;

use aftercommit_outbox::{Relay, Running};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;

use crate::arena::{Arena, Counted};
use crate::error::{Error, Result};
use crate::meter::Meter;
use crate::ours;
use crate::place::Place;
use crate::queue::Kept;
use crate::rounds::{Run, STALLED};
use crate::watched::{Watched, Way};
pub(crate) use outbox::Outbox;

/// How much leaves, and how much of it at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) events: u32,
    pub(crate) lanes: usize,
    pub(crate) batch: usize,
    pub(crate) in_flight: usize,
}

/// Who publishes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Who<'a> {
    /// Written by hand: as many confirmed publishes in flight as a relay has, and no database.
    Bare,
    /// So many relays, each with connections of its own.
    Relays(usize),
    /// One without a broker.
    Alone,
    /// First the one without a database, then the one without a broker.
    Halves,
    /// One, on the outbox of this schema, which stays.
    Beside(&'a str),
    /// One, while a foreign transaction is open.
    Held,
    /// One, on an outbox where much is stuck.
    Stuck,
}

/// One side of a comparison.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Side<'a> {
    pub(crate) who: Who<'a>,
    pub(crate) load: Load,
}

impl Side<'_> {
    pub(crate) async fn run(&self, place: &Place) -> Result<Run> {
        if matches!(self.who, Who::Halves) {
            let [bare, alone] = [Who::Bare, Who::Alone].map(|who| Side { who, load: self.load });
            return Ok(bare.once(place).await?.then(alone.once(place).await?));
        }
        self.once(place).await
    }

    async fn once(&self, place: &Place) -> Result<Run> {
        let mut arena = Arena::open(place).await?;
        arena.declare().await?;
        let meter = Arc::new(Meter::new(self.load.events as usize));
        let counted = match self.who {
            Who::Bare => self.load.publish(&mut arena, &meter).await?,
            relays => self.load.relay(&mut arena, relays, &meter).await?,
        };
        if !matches!(self.who, Who::Alone) {
            arena.has_all(self.load.events).await?;
        }
        arena.close(None).await?;
        Run::of(&meter, self.load.events, counted)
    }
}

impl Load {
    async fn publish(self, arena: &mut Arena, meter: &Meter) -> Result<Counted> {
        arena.settle_database().await?;
        let arena = &*arena;
        let publishes = stream::iter(0..self.events).map(|number| async move {
            meter.received();
            arena.publish(number).await?;
            meter.confirmed(0);
            Ok::<_, Error>(())
        });
        publishes.buffer_unordered(self.in_flight).try_collect::<()>().await?;
        Ok(Counted { commits: 0, wal_bytes: 0, kept: Kept::default() })
    }

    async fn relay(self, arena: &mut Arena, who: Who<'_>, meter: &Arc<Meter>) -> Result<Counted> {
        let schema = if let Who::Beside(schema) = who { schema } else { &arena.name }.to_owned();
        let count = if let Who::Relays(count) = who { count } else { 1 };
        let way = if matches!(who, Who::Alone) { Way::Nowhere } else { Way::Out };
        let mut outbox = Outbox::open(&arena.place, &schema).await?;
        // As in practice a relay sends what was written since the last checkpoint.
        arena.settle_database().await?;
        if matches!(who, Who::Stuck) {
            outbox.add_stuck().await?;
        }
        outbox.append(self.events, arena).await?;
        arena.mark_wal().await?;
        let held = if matches!(who, Who::Held) { Some(outbox.hold().await?) } else { None };
        let ground = &*arena;
        let relays = try_join_all((0..count).map(|_| self.start(ground, &schema, way, meter))).await?;
        let stalled = |_| Error::new(format!("stalled with {} events published", meter.count()));
        timeout(STALLED, meter.done().cancelled()).await.map_err(stalled)?;
        for relay in relays {
            relay.shut_down();
            relay.ended().await?;
        }
        let wal_bytes = arena.wal_bytes().await?;
        drop(held);
        let commits = outbox.verify(self.events).await?;
        Ok(Counted { commits, wal_bytes, kept: Kept::default() })
    }

    async fn start(self, arena: &Arena, schema: &str, way: Way, meter: &Arc<Meter>) -> Result<Running> {
        let store = ours::store(&arena.place, schema, self.lanes).await?;
        let broker =
            Watched { inner: ours::broker(&arena.place, &arena.name).await?, meter: Arc::clone(meter), way };
        let relay = Relay::new(store.outbox()).lanes(self.lanes).batch(self.batch).in_flight(self.in_flight);
        Ok(relay.start(Arc::new(broker)).await?)
    }
}
