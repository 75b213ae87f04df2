//! What to measure and how often.

mod cell;
mod usage;

use std::path::PathBuf;

use crate::child;
use crate::error::{Error, Result};
use crate::place::Product;
pub use cell::{Cell, Subject};

/// What a command line asks for.
#[derive(Clone, Debug)]
pub enum Call {
    /// Measuring.
    Measure(Options),
    /// Running as the child process of the recovery cell.
    Consume {
        /// The broker to consume from.
        broker: Product,
        /// The name of the queue and of the schema.
        queue: String,
    },
    /// This text.
    Explain(&'static str),
}

/// The settings of one call.
#[derive(Clone, Debug)]
pub struct Options {
    /// What is measured.
    pub subject: Subject,
    /// On what it is measured, one after the other.
    pub products: Vec<Product>,
    /// Which comparisons.
    pub cells: Vec<Cell>,
    /// How often aftercommit and baseline take turns.
    pub rounds: usize,
    /// Messages a run of the slowest loop.
    pub messages: u32,
    /// Messages that wait in the memory cell.
    pub memory_messages: u32,
    /// Different keys of the messages, where the product has keys; 0: none has a key.
    pub keys: u32,
    /// Unsettled messages at most; `None`: the consumer's default.
    pub prefetch: Option<u16>,
    /// Pending events at the start of a relay's run.
    pub events: u32,
    /// Published events beside them, or inbox records, in the cells about those.
    pub rows: u32,
    /// Claims of a relay side by side.
    pub lanes: usize,
    /// Events of a relay's claim.
    pub batch: usize,
    /// Publishes that wait for their answers, with and without a relay.
    pub in_flight: usize,
    /// Whether the report is JSON.
    pub json: bool,
    /// A Markdown file that takes the report.
    pub write: Option<PathBuf>,
    /// Whether a cell under its threshold is a failure.
    pub bar: bool,
}

impl Options {
    /// The defaults of a benchmark.
    #[must_use]
    pub fn new(subject: Subject) -> Self {
        Self {
            subject,
            products: Product::ALL.to_vec(),
            cells: subject.default_cells(),
            rounds: 5,
            messages: 6_000,
            memory_messages: 200_000,
            // Events without an aggregate have none.
            keys: if subject == Subject::Relay { 0 } else { 1_000 },
            prefetch: None,
            events: 100_000,
            rows: 10_000_000,
            lanes: 2,
            batch: 200,
            in_flight: 200,
            json: false,
            write: None,
            bar: true,
        }
    }

    /// Understands the arguments after the program's name.
    ///
    /// # Errors
    /// Naming the argument that is not understood.
    pub fn parse(arguments: impl IntoIterator<Item = String>) -> Result<Call> {
        let mut arguments = arguments.into_iter();
        let subject = match arguments.next().as_deref() {
            None | Some("help" | "-h" | "--help") => return Ok(Call::Explain(usage::BOTH)),
            Some(child::COMMAND) => {
                let (Some(broker), Some(queue)) = (arguments.next(), arguments.next()) else {
                    return Err(Error::new(format!("{} needs a broker and a queue", child::COMMAND)));
                };
                return Ok(Call::Consume { broker: product(&broker)?, queue });
            }
            Some(name) => subject(name)?,
        };
        let mut options = Self::new(subject);
        while let Some(name) = arguments.next() {
            if matches!(name.as_str(), "-h" | "--help") {
                return Ok(Call::Explain(subject.usage()));
            }
            options.take(&name, || {
                arguments.next().ok_or_else(|| Error::new(format!("{name} needs a value")))
            })?;
        }
        Ok(Call::Measure(options))
    }

    fn take(&mut self, name: &str, mut value: impl FnMut() -> Result<String>) -> Result<()> {
        match (self.subject, name) {
            (subject, "--cells") => {
                self.cells = value()?.split(',').map(|name| subject.cell(name)).collect::<Result<_>>()?;
            }
            (_, "--broker") => self.products = value()?.split(',').map(product).collect::<Result<_>>()?,
            (_, "--rounds") => self.rounds = number(name, &value()?, 1)?,
            (_, "--json") => self.json = true,
            (_, "--write") => self.write = Some(value()?.into()),
            (_, "--no-bar") => self.bar = false,
            (Subject::Inbox | Subject::Lease | Subject::Retention, "--messages") => {
                self.messages = number(name, &value()?, 100)?
            }
            (Subject::Inbox, "--memory-messages") => self.memory_messages = number(name, &value()?, 1_000)?,
            (Subject::Inbox, "--keys") => self.keys = number(name, &value()?, 0)?,
            (Subject::Inbox, "--prefetch") => self.prefetch = Some(number(name, &value()?, 1)?),
            (Subject::Relay, "--events") => self.events = number(name, &value()?, 100)?,
            (Subject::Relay | Subject::Retention, "--rows") => self.rows = number(name, &value()?, 0)?,
            (Subject::Relay, "--lanes") => self.lanes = number(name, &value()?, 1)?,
            (Subject::Relay, "--batch") => self.batch = number(name, &value()?, 1)?,
            (Subject::Relay, "--in-flight") => self.in_flight = number(name, &value()?, 1)?,
            (_, other) => return Err(Error::new(format!("unknown argument {other}"))),
        }
        Ok(())
    }
}

fn subject(name: &str) -> Result<Subject> {
    let found = Subject::ALL.into_iter().find(|subject| subject.name() == name);
    let known = || Subject::ALL.map(Subject::name).join(", ");
    found.ok_or_else(|| Error::new(format!("no benchmark {name}; there are: {}", known())))
}

fn product(name: &str) -> Result<Product> {
    let found = Product::ALL.into_iter().find(|product| product.name() == name);
    let known = || Product::ALL.map(Product::name).join(", ");
    found.ok_or_else(|| Error::new(format!("no broker {name}; there are: {}", known())))
}

fn number<N: TryFrom<u64>>(name: &str, text: &str, least: u64) -> Result<N> {
    let number = text.parse::<u64>().ok().filter(|number| *number >= least);
    let fits = number.and_then(|number| N::try_from(number).ok());
    fits.ok_or_else(|| Error::new(format!("{name}: {text} is not a number from {least} up that fits")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Call> {
        Options::parse(line.split_whitespace().map(str::to_owned))
    }

    fn options(line: &str) -> Options {
        match parsed(line).unwrap() {
            Call::Measure(options) => options,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn arguments_are_understood() {
        let inbox = options("inbox --cells one,memory --rounds 7 --no-bar");
        assert_eq!(inbox.cells, [Cell::One, Cell::Memory]);
        assert_eq!((inbox.rounds, inbox.bar), (7, false));
        assert_eq!(inbox.products, Product::ALL);
        let inbox = options("inbox --broker kafka --keys 0");
        assert_eq!((inbox.products.as_slice(), inbox.keys), ([Product::Kafka].as_slice(), 0));
        let relay = options("relay --cells held --events 2000 --rows 0");
        assert_eq!((relay.cells.as_slice(), relay.events, relay.rows), ([Cell::Held].as_slice(), 2000, 0));
    }

    #[test]
    fn the_default_inbox_cells_are_those_with_a_threshold() {
        let cells = [Cell::One, Cell::Batch, Cell::Set, Cell::Contended, Cell::Recovery, Cell::Latency];
        assert_eq!(options("inbox").cells, cells);
    }

    #[test]
    fn what_can_be_asked_for_is_explained() {
        for (line, named) in
            [("", "relay"), ("inbox --help", "--messages"), ("relay --broker kafka -h", "--events")]
        {
            assert!(matches!(parsed(line).unwrap(), Call::Explain(text) if text.contains(named)), "{line}");
        }
    }

    #[test]
    fn what_is_not_understood_is_named() {
        for (line, named) in [
            ("outbox", "outbox"),
            ("inbox --cells two", "two"),
            ("relay --cells one", "one"),
            ("relay --messages 5000", "--messages"),
            ("inbox --broker kafka,nats", "nats"),
            ("inbox --rounds 0", "--rounds"),
            ("inbox --prefetch 65536", "65536"),
            ("inbox --fast", "--fast"),
            ("inbox --rounds", "--rounds"),
        ] {
            let error = parsed(line).unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
    }
}
