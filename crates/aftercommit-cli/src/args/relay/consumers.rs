//! The options that name a relay's required consumers.

use aftercommit::core::FailureStorage;
use aftercommit::{RetryPolicy, Subscription};
use aftercommit_diagnostics::command::CommandError;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use crate::config::{parse_binding, parse_storage};

const HEADING: &str = "Required consumers";

#[derive(Debug, Args)]
struct Options {
    /// A consumer that must receive the events. Publishing pauses while its queue or a binding is missing, and then repeats the
    /// events since the last good check. Repeatable; each is followed by its own source, bindings and failure storage
    #[arg(long, value_name = "NAME", requires = "source", help_heading = HEADING)]
    consumer: Vec<String>,
    /// The queue or topic that this consumer reads
    #[arg(long, value_name = "NAME", requires = "consumer", help_heading = HEADING)]
    source: Vec<String>,
    /// Where it keeps retries and dead letters: `database` (default), or `broker`, which needs a dead-letter queue
    #[arg(long, value_name = "STORAGE", requires = "consumer", value_parser = parse_storage, help_heading = HEADING)]
    failures: Vec<FailureStorage>,
    /// A binding that the queue must have, as exchange and routing key (repeatable). On RabbitMQ, the broker URL needs `management`
    #[arg(long, value_name = "EXCHANGE/KEY", requires = "consumer", help_heading = HEADING)]
    binding: Vec<String>,
}

/// [`Options`] with their positions, which clap's derive discards.
#[derive(Debug)]
pub(crate) struct Consumers {
    names: Vec<(usize, String)>,
    sources: Vec<(usize, String)>,
    failures: Vec<(usize, FailureStorage)>,
    bindings: Vec<(usize, String)>,
}

impl Consumers {
    /// With one consumer, its options may come in any order. With several, each option belongs to the `--consumer` before it.
    pub(crate) fn subscriptions(&self) -> Result<Vec<Subscription>, CommandError> {
        let firsts = [
            self.sources.first().map(|it| it.0),
            self.failures.first().map(|it| it.0),
            self.bindings.first().map(|it| it.0),
        ];
        if let [(start, _), _, ..] = &self.names[..]
            && firsts.iter().flatten().any(|position| position < start)
        {
            let what =
                "with several consumers, put each --source, --binding and --failures after its --consumer";
            return Err(CommandError::Usage(what.to_owned()));
        }
        self.names.iter().enumerate().map(|(index, (_, name))| self.subscription(index, name)).collect()
    }

    fn subscription(&self, index: usize, name: &str) -> Result<Subscription, CommandError> {
        let usage = |what: &str| {
            CommandError::Usage(format!("--consumer {name} {what}; repeat --consumer for each source"))
        };
        let [source] = self.of(index, &self.sources)[..] else {
            return Err(usage("needs exactly one --source"));
        };
        // Neither the consumer's retry tiers nor its order concern the relay.
        let mut subscription = Subscription::new(name, source)?.with_retry(RetryPolicy::new([])?).unordered();
        match self.of(index, &self.failures)[..] {
            [] => {}
            [failures] => subscription = subscription.with_failures(*failures),
            _ => return Err(usage("has more than one --failures")),
        }
        for binding in self.of(index, &self.bindings) {
            let binding = parse_binding(binding)
                .map_err(|reason| CommandError::Usage(format!("--binding {reason}")))?;
            subscription.bindings.push(binding);
        }
        Ok(subscription)
    }

    /// The values that belong to a consumer.
    fn of<'a, T>(&self, index: usize, values: &'a [(usize, T)]) -> Vec<&'a T> {
        let owner = |position| self.names.iter().rposition(|(start, _)| *start < position).unwrap_or(0);
        values.iter().filter(|(position, _)| owner(*position) == index).map(|(_, value)| value).collect()
    }
}

fn with_positions<T>(matches: &ArgMatches, id: &str, values: Vec<T>) -> Vec<(usize, T)> {
    matches.indices_of(id).into_iter().flatten().zip(values).collect()
}

impl FromArgMatches for Consumers {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let options = Options::from_arg_matches(matches)?;
        Ok(Self {
            names: with_positions(matches, "consumer", options.consumer),
            sources: with_positions(matches, "source", options.source),
            failures: with_positions(matches, "failures", options.failures),
            bindings: with_positions(matches, "binding", options.binding),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl Args for Consumers {
    fn augment_args(command: Command) -> Command {
        Options::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Options::augment_args_for_update(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Vec<String>, String> {
        let command = Consumers::augment_args(Command::new("relay").no_binary_name(true));
        let consumers = Consumers::from_arg_matches(&command.get_matches_from(line.split(' '))).unwrap();
        let describe = |it: Subscription| {
            let keys = String::from_iter(it.bindings.iter().map(|binding| format!(" {}", binding.key)));
            format!("{} {} {:?}{keys}", it.consumer, it.source, it.failures)
        };
        Ok(consumers.subscriptions().map_err(|error| error.to_string())?.into_iter().map(describe).collect())
    }

    #[test]
    fn options_belong_to_the_consumer_before_them() {
        let line = "--consumer a --source qa --binding e/1 --binding e/2 --consumer b --failures broker --binding e/3 --source qb";
        assert_eq!(parse(line).unwrap(), ["a qa Database 1 2", "b qb Broker 3"]);
        assert_eq!(
            parse("--binding e/1 --source q --consumer a --binding e/2").unwrap(),
            ["a q Database 1 2"]
        );
    }

    #[test]
    fn ambiguous_options_are_refused() {
        for (line, error) in [
            ("--source qa --consumer a --source qb --consumer b", "after its --consumer"),
            ("--consumer a --consumer b --source qa --source qb", "--consumer a needs exactly one --source"),
            ("--consumer a --source qa --source qb", "exactly one --source"),
            ("--consumer a --source q --failures broker --failures database", "more than one --failures"),
        ] {
            assert!(parse(line).unwrap_err().contains(error), "{line}");
        }
    }
}
