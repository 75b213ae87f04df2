//! One config file of `consume`, with what is needed to check and run it.

use std::path::Path;
use std::sync::Arc;

use aftercommit::core::Fault;
use aftercommit::inbox::InboxStore as _;
use aftercommit::outbox::Relay;
use aftercommit::outbox::driver::check_settings;
use aftercommit_diagnostics::command::CommandError;
use aftercommit_statements::{Mapping, Statement, StatementStore as _};

use super::post::Posts;
use super::{dry_run, try_mirror};
use crate::args::{ConsumeArgs, SampleArgs};
use crate::config::Config;
use crate::database::{Database, with_store};

pub(super) struct ConsumerFile {
    pub(super) config: Config,
    pub(super) mapping: Arc<Mapping>,
    pub(super) posts: Option<Posts>,
    /// Whether the process has other files, so that a message must name this one.
    pub(super) has_siblings: bool,
}

impl ConsumerFile {
    /// It needs no server.
    pub(super) fn load(path: &Path, args: &ConsumeArgs) -> Result<Self, CommandError> {
        let config = Config::load(path, args.broker.as_deref(), args.database.as_deref())?;
        let mapping = Arc::new(config.mapping_with_registry(args.schema_registry.as_deref())?);
        let posts =
            config.posting.as_ref().map(|posting| Posts::new(posting, config.max_batch)).transpose()?;
        Ok(Self { config, mapping, posts, has_siblings: args.config.len() > 1 })
    }

    /// For a command that handles no message, and so may lack the secrets of the endpoints and the Schema Registry.
    pub(super) fn for_declaring(config: Config, has_siblings: bool) -> Self {
        Self { mapping: Arc::new(config.mapping.clone()), config, posts: None, has_siblings }
    }

    /// Names this file in an error that does not start with one of its lines.
    pub(super) fn name_in(&self, mut error: CommandError) -> CommandError {
        if self.has_siblings
            && let CommandError::Usage(message) | CommandError::Failed { message, .. } = &mut error
        {
            *message = format!("{}: {message}", self.config.file);
        }
        error
    }

    /// `--check`. Returns what has been checked.
    pub(super) async fn describe_check(&self, database: &Database) -> Result<String, CommandError> {
        if let Some(posts) = &self.posts {
            return Ok(posts.connect().await);
        }
        let Checked { prepared, skipped } =
            check(database, &self.config).await.map_err(|error| self.name_in(error))?;
        let mut parts = Vec::new();
        if self.config.routed().next().is_some() {
            let plural = if prepared == 1 { "" } else { "s" };
            let mut text = format!("prepared {prepared} statement{plural}");
            if skipped > 0 {
                text += &format!(", and skipped {skipped} for the outbox, which the first start creates");
            }
            parts.push(text);
        }
        parts.extend(self.config.mirrors.values().map(|mirror| format!("can mirror {}", mirror.table)));
        Ok(parts.join("; "))
    }

    /// Checks the relay's settings, as a service does before it starts.
    pub(super) fn check_relay(&self, database: &Database) -> Result<(), CommandError> {
        let Some(settings) = self.config.relay_settings() else { return Ok(()) };
        with_store!(database, |store| {
            let relay = settings.apply(Relay::new(store.outbox()), &[])?;
            check_settings(&relay, "").map_err(|error| CommandError::Usage(format!("relay: {error}")))
        })
    }

    /// `--try`.
    pub(super) async fn try_samples(
        &self,
        database: &Database,
        samples: &Path,
        args: &SampleArgs,
    ) -> Result<u8, CommandError> {
        let Self { config, mapping, .. } = self;
        if let Some(posts) = &self.posts {
            return posts.try_samples(Some(database), config, mapping, (samples, args)).await;
        }
        let selected =
            args.topic.as_ref().map_or_else(|| Some(config.first_selected()), |it| config.select(it));
        match selected.and_then(|it| config.mirrors.get(&it.subscription.source)) {
            Some(mirror) => try_mirror::run(database, config, mirror, (samples, args)).await,
            None if mapping.routes.is_empty() => {
                let topic = args.topic.as_deref().unwrap_or_default();
                Err(CommandError::Usage(format!("the config file has no source {topic}; correct --topic")))
            }
            None => dry_run::run(database, config, mapping, (samples, args)).await,
        }
    }
}

/// The numbers of statements that a check has handled.
#[derive(Default)]
pub(crate) struct Checked {
    prepared: usize,
    /// They need the outbox that the first start creates.
    skipped: usize,
}

/// Prepares the statements without running them, and checks the mirrored tables.
pub(crate) async fn check(database: &Database, config: &Config) -> Result<Checked, CommandError> {
    let product = database.product();
    let max_sessions = with_store!(database, |store| store.max_sessions());
    let max_lanes = (max_sessions / config.subscriptions.len()).max(1);
    let holds_connections = config.posting.is_none();
    if let Some((_, at)) = config.lanes.as_ref().filter(|(lanes, _)| holds_connections && *lanes > max_lanes)
    {
        let cause = if product == "sqlite" { "" } else { " with the pool size in the database's URL" };
        return Err(at.error(format!("the maximum on {product} is {max_lanes}{cause}")));
    }
    for mirror in config.mirrors.values() {
        database.for_mirrors().check(mirror).await?;
    }
    let mut statements = config.mapping.routes.iter().flat_map(|route| &route.statements);
    let may_create_outbox = config.migrate && statements.any(Statement::needs_migration);
    let lacks_outbox = may_create_outbox
        && with_store!(database, |store| store.check().await)
            .is_err_and(|error| error.fault() == Fault::Schema);
    let mut checked = Checked::default();
    for route in &config.mapping.routes {
        for statement in &route.statements {
            if lacks_outbox && statement.needs_migration() {
                checked.skipped += 1;
            } else {
                with_store!(database, |store| store.check_statement(route, statement)).await?;
                checked.prepared += 1;
            }
        }
    }
    Ok(checked)
}
