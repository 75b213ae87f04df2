//! The sides of the relay cells: relays that drain an outbox, and a loop that only publishes.

mod mysql;
mod outbox;

use std::sync::Arc;

use aftercommit_core::Broker;
use aftercommit_outbox::{OutboxStore, Relay, Running};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::app;
use crate::error::{Error, Result};
use crate::fixture::{Counted, Fixture};
use crate::meter::Meter;
use crate::metered::Mode;
use crate::options::Options;
use crate::queue::AckStats;
use crate::rounds::Run;
use crate::target::Target;
pub(crate) use mysql::MySqlBacklog;
pub(crate) use outbox::{Aggregates, Outbox, Sequences};

/// The number of events and the relay's concurrency.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    pub(crate) events: u32,
    pub(crate) lanes: usize,
    pub(crate) batch: usize,
    pub(crate) in_flight: usize,
}

/// What publishes the events.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Variant<'a> {
    /// A hand-written loop without a database, with as many publishes in flight as a relay.
    Bare,
    /// This many relays, each with its own connections.
    Relays(usize),
    /// One relay without a broker.
    Alone,
    /// `Bare`, then `Alone`.
    Halves,
    /// One relay on the existing outbox in this schema.
    Beside(&'a str),
    /// One relay on an outbox with many blocked aggregates.
    Stuck,
    /// One relay on an outbox that held only published events before the backlog.
    Backlog { is_analysed: bool },
}

/// One side of a comparison.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Side<'a> {
    pub(crate) variant: Variant<'a>,
    pub(crate) load: Load,
}

impl Side<'_> {
    pub(crate) async fn run(&self, target: &Target) -> Result<Run> {
        if matches!(self.variant, Variant::Halves) {
            let [bare, alone] =
                [Variant::Bare, Variant::Alone].map(|variant| Side { variant, load: self.load });
            return Ok(bare.once(target).await?.then(alone.once(target).await?));
        }
        self.once(target).await
    }

    async fn once(&self, target: &Target) -> Result<Run> {
        let mut fixture = Fixture::open(target).await?;
        fixture.declare().await?;
        let meter = Meter::new(self.load.events);
        let counted = match self.variant {
            Variant::Bare => self.load.publish(&mut fixture, &meter).await?,
            relays => self.load.relay(&mut fixture, relays, &meter).await?,
        };
        if !matches!(self.variant, Variant::Alone) {
            fixture.published_ids(self.load.events).await?;
        }
        fixture.close().await?;
        Run::of(&meter, self.load.events, counted)
    }
}

impl Load {
    pub(crate) const fn of(options: &Options) -> Self {
        let Options { events, lanes, batch, in_flight, .. } = *options;
        Self { events, lanes, batch, in_flight }
    }

    async fn publish(self, fixture: &mut Fixture, meter: &Meter) -> Result<Counted> {
        fixture.settle_database().await?;
        let fixture = &*fixture;
        let publishes = stream::iter(0..self.events).map(|number| async move {
            meter.received();
            fixture.publish(number).await?;
            meter.confirmed(0);
            Ok::<_, Error>(())
        });
        publishes.buffer_unordered(self.in_flight).try_collect::<()>().await?;
        Ok(Counted { commits: 0, wal_bytes: 0, acks: AckStats::default() })
    }

    async fn relay(self, fixture: &mut Fixture, variant: Variant<'_>, meter: &Arc<Meter>) -> Result<Counted> {
        let schema = if let Variant::Beside(schema) = variant { schema } else { &fixture.name }.to_owned();
        let count = if let Variant::Relays(count) = variant { count } else { 1 };
        let mode = if matches!(variant, Variant::Alone) { Mode::Discard } else { Mode::Publish };
        let mut outbox = Outbox::open(&fixture.target, &schema).await?;
        // Checkpoint first, because a relay normally publishes rows written since the last checkpoint.
        fixture.settle_database().await?;
        if matches!(variant, Variant::Stuck) {
            outbox.add_stuck().await?;
        }
        if matches!(variant, Variant::Backlog { .. }) {
            outbox.add_analysed_history().await?;
        }
        outbox.append(self.events, fixture).await?;
        if !matches!(variant, Variant::Backlog { is_analysed: false }) {
            outbox.analyse().await?;
        }
        fixture.mark_wal().await?;
        let shared = &*fixture;
        let relays = try_join_all((0..count).map(|_| self.start(shared, &schema, mode, meter))).await?;
        meter.finished().await?;
        for relay in relays {
            relay.until(async {}).await?;
        }
        let wal_bytes = fixture.wal_bytes().await?;
        let commits = outbox.verify(self.events).await?;
        Ok(Counted { commits, wal_bytes, acks: AckStats::default() })
    }

    pub(crate) async fn start(
        self,
        fixture: &Fixture,
        schema: &str,
        mode: Mode,
        meter: &Arc<Meter>,
    ) -> Result<Running> {
        let broker = app::metered(fixture, mode, meter).await?;
        match &fixture.target.mysql {
            Some(server) => self.start_on(server.store(schema, self.lanes).await?.outbox(), broker).await,
            None => {
                self.start_on(app::store(&fixture.target, schema, self.lanes).await?.outbox(), broker).await
            }
        }
    }

    async fn start_on(self, outbox: impl OutboxStore, broker: Arc<dyn Broker>) -> Result<Running> {
        let relay = Relay::new(outbox).lanes(self.lanes).batch(self.batch).in_flight(self.in_flight);
        Ok(relay.start(broker).await?)
    }
}
