//! The `publish` command.

mod changes;
mod largest;
mod lines;
mod target;
mod template;

use std::path::Path;
use std::sync::Arc;

use aftercommit::core::PublishError;
use aftercommit::core::driver::inert;
use aftercommit::{Message, Outgoing, Publisher};
use aftercommit_diagnostics::command::CommandError;
use aftercommit_diagnostics::describe;
use futures_util::stream::{FuturesOrdered, StreamExt as _};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::largest::Largest;
use self::lines::Input;
use self::target::Target;
use self::template::Template;
use crate::args::PublishArgs;
use crate::config::{Config, broker_url, missing_url};
use crate::interrupt::{stoppable, unless_stopped};
use crate::table::counted;
use crate::{exit, output};

const ON_INTERRUPT: &str = "waiting for the confirmations of the messages in flight";
const NOTHING_PUBLISHED: &str = "nothing was published";
const MAX_IN_FLIGHT: usize = 200;
const MAX_BYTES_IN_FLIGHT: usize = 32 << 20;

/// A message and its line number, or why the input ends early.
type Item = Result<(u64, Message), CommandError>;

pub(crate) async fn run(args: &PublishArgs) -> Result<u8, CommandError> {
    let config =
        args.config.as_deref().map(|path| Config::load(path, args.broker.as_deref(), None)).transpose()?;
    let url = broker_url(args.broker.as_deref(), config.as_ref())?.ok_or_else(|| missing_url("broker"))?;
    let to = Target::of(args, config.as_ref(), &url)?;
    let template = Arc::new(Template::new(args, config.as_ref(), &to)?);
    let file = args.file.as_deref().filter(|file| *file != Path::new("-"));
    // Safe to abort at any point: it only leaves open whether the messages in flight were stored.
    stoppable(ON_INTERRUPT, async |stop| {
        // A pipe can be read only once.
        let checked = match file.filter(|file| file.is_file()) {
            Some(path) => Some((path, validate(read(file, &template)?, stop).await?)),
            None => None,
        };
        let items = read(file, &template)?;
        let publisher = unless_stopped(stop, "the broker", connect(&url, config.as_ref())).await?;
        if let Some((path, largest)) = checked {
            let check = unless_stopped(stop, "the broker", largest.check(path, &*publisher, &to.destination));
            check.await.inspect_err(|_| output::err(NOTHING_PUBLISHED))?;
        }
        let (published, ended) = send(items, &*publisher, &to, stop).await;
        let summary = format!("published {}, confirmed by the broker", counted(published, "message"));
        match ended {
            Ok(()) if args.json => output::out(serde_json::json!({ "published": published })),
            Ok(()) => output::out(summary),
            Err(_) => output::err(summary),
        }
        ended.map(|()| exit::OK)
    })
    .await
}

async fn connect(url: &str, config: Option<&Config>) -> Result<Box<dyn Publisher>, CommandError> {
    const FAILED: &str = "failed to connect to the broker";
    let broker = aftercommit::connect(url).await.map_err(CommandError::context(FAILED))?;
    for subscription in config.filter(|config| config.declare).iter().flat_map(|config| &config.subscriptions)
    {
        broker.declare(subscription).await.map_err(CommandError::context("failed to create the source"))?;
    }
    broker.publisher().await.map_err(CommandError::context(FAILED))
}

/// Reads on a thread of its own, because standard input can block for ever.
fn read(file: Option<&Path>, template: &Arc<Template>) -> Result<mpsc::Receiver<Item>, CommandError> {
    let (input, template) = (Input::open(file)?, Arc::clone(template));
    let (sender, receiver) = mpsc::channel(16);
    let reading = move || {
        let mut changes = template.changes();
        let ended = input.for_each(|number, line| {
            Ok(sender.blocking_send(Ok((number, template.message(line, changes.as_mut())?))).is_ok())
        });
        ended.or_else(|error| sender.blocking_send(Err(error)).map_err(drop))
    };
    std::thread::Builder::new().spawn(reading).map_err(CommandError::context("failed to start a thread"))?;
    Ok(receiver)
}

async fn validate(
    mut items: mpsc::Receiver<Item>,
    stop: &CancellationToken,
) -> Result<Largest, CommandError> {
    let progress = output::Progress::new();
    let mut largest = Largest::default();
    let mut checked = 0_u64;
    while let Some(item) = stop.run_until_cancelled(items.recv()).await.ok_or(CommandError::Interrupted)? {
        let (number, message) = item.inspect_err(|_| output::err(NOTHING_PUBLISHED))?;
        largest.record(number, &message);
        checked += 1;
        progress.report(|| format!("checked {checked} messages"));
    }
    Ok(largest)
}

/// Publishes in order until the input ends or something fails, and then waits for the messages in flight. Returns how many
/// were confirmed.
async fn send(
    mut items: mpsc::Receiver<Item>,
    publisher: &dyn Publisher,
    to: &Target,
    stop: &CancellationToken,
) -> (u64, Result<(), CommandError>) {
    let (mut in_flight, mut bytes) = (FuturesOrdered::new(), 0);
    let progress = output::Progress::new();
    let mut published = 0;
    let (mut input_ended, mut first_failure) = (None, None);
    loop {
        let is_open = input_ended.is_none() && first_failure.is_none();
        let has_room = in_flight.len() < MAX_IN_FLIGHT && bytes < MAX_BYTES_IN_FLIGHT;
        tokio::select! {
            item = stop.run_until_cancelled(items.recv()), if is_open && has_room => match item {
                Some(Some(Ok((number, message)))) => {
                    let size = message.size();
                    bytes += size;
                    let outgoing = Outgoing::new(to.destination_of(&message), message);
                    in_flight.push_back(async move { (number, size, publisher.publish(outgoing).await) });
                }
                Some(Some(Err(error))) => input_ended = Some(Err(error)),
                Some(None) => input_ended = Some(Ok(())),
                None => input_ended = Some(Err(CommandError::Interrupted)),
            },
            Some((number, size, result)) = in_flight.next() => {
                bytes -= size;
                match result {
                    Ok(_) => {
                        published += 1;
                        progress.report(|| format!("published {published} messages"));
                    }
                    Err(error) => drop(first_failure.get_or_insert_with(|| not_confirmed(number, &error))),
                }
            }
            else => return (published, first_failure.map(Err).or(input_ended).unwrap_or(Ok(()))),
        }
    }
}

fn not_confirmed(line: u64, error: &PublishError) -> CommandError {
    let fix = match error {
        PublishError::Unroutable { .. } => {
            "check --to, or pass --config FILE, which creates the consumer's queue"
        }
        PublishError::TooLarge { .. } => largest::FIX,
        _ => "fix the cause named above",
    };
    CommandError::failed(
        format!("failed to publish line {line}: {}", inert(describe(error))),
        format!(
            "{fix}; the lines before it are confirmed, and some after it may be. Consumers skip an id that is published again"
        ),
    )
}
