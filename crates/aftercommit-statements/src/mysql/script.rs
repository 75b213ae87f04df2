//! Runs the statements of many messages in three round trips.
//!
//! sqlx cannot pipeline prepared statements. So the first two round trips prepare and run a `SET` that binds the messages' values and the
//! config file's SQL to user variables. The third is a script of `PREPARE` and `EXECUTE … USING`, which has only the variables' names.

use std::collections::{BTreeMap, BTreeSet};

use aftercommit::inbox::InboxStore as _;
use aftercommit::sql::MySqlInbox;
use aftercommit::sql::sqlx::mysql::{MySqlArguments, MySqlConnection};
use aftercommit::sql::sqlx::{self, Arguments as _, AssertSqlSafe, Either, Executor as _, SqlStr};
use futures_util::StreamExt as _;

use super::argument::Argument;
use super::{Setup, is_truncation};

/// The server's time for each variable grows with their number.
const MAX_VARIABLES: usize = 4096;
/// They count towards the server's `max_prepared_stmt_count`.
const MAX_PREPARED: usize = 64;
/// The server holds several copies of the values.
const MAX_BYTES: usize = 8 << 20;
/// More than the bytes of SQL that one argument or statement adds.
const OVERHEAD: usize = 256;

/// A script stops after 100 ms, as every batch does.
const BEGIN: [&str; 2] = ["SAVEPOINT aftercommit_batch", "SET @aftercommit_deadline = @@timestamp + 0.1"];
/// Fails once the deadline has passed, because only an error stops a script, and SIGNAL cannot have a condition outside stored code.
///
/// `~0` is the largest unsigned integer, and the comparison adds 1 to it if it is true. That overflow leaves the transaction intact.
const STOP_IF_LATE: &str = "SET @aftercommit_late = ~0 + (@@timestamp > @aftercommit_deadline)";
/// The time is checked after 1, 2 and 4 messages, and then at this interval, because each check costs a statement and a packet.
const CHECK_INTERVAL: usize = 8;
const UNDO: &str = "ROLLBACK TO SAVEPOINT aftercommit_batch";
/// MySQL accepts only a variable, which is never set. MariaDB would give that a collation.
const NULL: &str = "/*M! NULL */ /*!80000 @aftercommit_null */";

/// One statement of a message.
pub(super) struct Execution<'a> {
    pub(super) sql: SqlStr,
    /// Each with the index of its parameter in the route.
    pub(super) arguments: Vec<(usize, Argument<'a>)>,
    pub(super) requires_row: bool,
    pub(super) compares_text: bool,
}

/// What the result of a script's statement means. Each has exactly one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Prepare,
    Execute { requires_row: bool },
    Warnings,
    StopIfLate,
    Other,
}

/// How a script ended.
pub(super) enum Ran {
    /// For each of the first messages, whether it affected a row. The others were not started.
    Applied(Vec<bool>),
    /// The messages at these indexes failed, and no message has had an effect.
    Failed(BTreeSet<usize>),
}

pub(super) struct Script<'a> {
    setup: &'a Setup,
    sql: String,
    /// Each with the index of its message.
    steps: Vec<(usize, Step)>,
    messages: usize,
    variables: MySqlArguments,
    prepared: Vec<SqlStr>,
    /// An upper bound of each packet's size.
    bytes: usize,
}

impl<'a> Script<'a> {
    pub(super) fn new(setup: &'a Setup) -> Self {
        let (sql, steps) = (BEGIN.join(";") + ";", vec![(0, Step::Other); BEGIN.len()]);
        Self {
            setup,
            sql,
            steps,
            messages: 0,
            variables: MySqlArguments::default(),
            prepared: Vec::new(),
            bytes: OVERHEAD,
        }
    }

    /// Appends a message. Returns `false` if there is no room for it.
    pub(super) fn add(&mut self, message: &[Execution<'_>]) -> Result<bool, sqlx::Error> {
        let reset = if message.is_empty() { &[][..] } else { &self.setup.reset };
        let arguments = message.iter().flat_map(|it| &it.arguments).map(|(_, it)| it.size());
        let statements = message.iter().map(|it| it.sql.as_str().len()).chain(reset.iter().map(String::len));
        self.bytes += OVERHEAD + arguments.chain(statements).map(|size| size + OVERHEAD).sum::<usize>();
        let exceeds_packet = self.bytes > self.setup.max_packet.min(MAX_BYTES);
        let is_full = self.variables.len() >= MAX_VARIABLES || self.prepared.len() >= MAX_PREPARED;
        if exceeds_packet || is_full {
            return Ok(false);
        }
        let is_at_interval = self.messages > 0 && self.messages.is_multiple_of(CHECK_INTERVAL);
        if self.messages.is_power_of_two() || is_at_interval {
            self.push(STOP_IF_LATE, Step::StopIfLate);
        }
        for sql in reset {
            self.push(sql, Step::Other);
        }
        // First, because a trigger may read what the message's previous statement has left, such as `ROW_COUNT()`.
        let numbers = message.iter().map(|it| self.prepare(&it.sql)).collect::<Result<Vec<_>, _>>()?;
        let mut names = BTreeMap::new();
        for (index, argument) in
            BTreeMap::from_iter(message.iter().flat_map(|it| it.arguments.iter().copied()))
        {
            names.insert(index, self.bind(argument)?);
        }
        for (execution, number) in message.iter().zip(numbers) {
            let names =
                Vec::from_iter(execution.arguments.iter().map(|(index, _)| names[index].as_str())).join(",");
            let using = if names.is_empty() { "" } else { "USING" };
            self.push(
                &format!("EXECUTE aftercommit_{number} {using} {names}"),
                Step::Execute { requires_row: execution.requires_row },
            );
            if execution.compares_text {
                self.push("SHOW WARNINGS", Step::Warnings);
            }
        }
        self.messages += 1;
        Ok(true)
    }

    fn push(&mut self, sql: &str, step: Step) {
        self.sql.extend([sql, ";"]);
        self.steps.push((self.messages, step));
    }

    /// Returns the SQL that refers to the argument.
    fn bind(&mut self, argument: Argument<'_>) -> Result<String, sqlx::Error> {
        if matches!(argument, Argument::Null(_)) {
            return Ok(NULL.to_owned());
        }
        self.variables.add(argument).map_err(sqlx::Error::Encode)?;
        Ok(format!("@aftercommit_{}", self.variables.len()))
    }

    /// Returns the statement's number.
    fn prepare(&mut self, sql: &SqlStr) -> Result<usize, sqlx::Error> {
        if let Some(number) = self.prepared.iter().position(|it| it.as_str() == sql.as_str()) {
            return Ok(number);
        }
        let (number, variable) = (self.prepared.len(), self.bind(Argument::Text(sql.as_str()))?);
        self.push(&format!("PREPARE aftercommit_{number} FROM {variable}"), Step::Prepare);
        self.prepared.push(sql.clone());
        Ok(number)
    }

    /// Lock conflicts and outages are errors, so that the consumer treats them as such.
    pub(super) async fn run(self, store: &MySqlInbox, db: &mut MySqlConnection) -> Result<Ran, sqlx::Error> {
        let variables = self.variables.len();
        // Not cached, because MySQL would convert the values to the types of an earlier batch.
        db.execute(
            sqlx::query_with(AssertSqlSafe(set_all(variables, "?")), self.variables).persistent(false),
        )
        .await?;
        let mut results = db.fetch_many(AssertSqlSafe(self.sql + &clear(variables, &self.steps)));
        let (mut effects, mut failed, mut error) = (vec![false; self.messages], BTreeSet::new(), None);
        let (mut done, mut has_row) = (0, false);
        while let Some(result) = results.next().await {
            let Some(&(message, step)) = self.steps.get(done) else {
                result?;
                continue;
            };
            let has_failed = match result {
                Ok(Either::Right(row)) => {
                    has_row = true;
                    step == Step::Warnings && is_truncation(&row)?
                }
                Ok(Either::Left(result)) => {
                    let is_affected = std::mem::take(&mut has_row) || result.rows_affected() > 0;
                    done += 1;
                    effects[message] |= is_affected && matches!(step, Step::Execute { .. });
                    !is_affected && step == Step::Execute { requires_row: true }
                }
                // It is the script's last result.
                Err(refusal @ sqlx::Error::Database(_)) => {
                    error = Some(refusal);
                    effects.truncate(message);
                    // The deadline's error only ends the batch: this message and the later ones have not started.
                    let is_deadline = step == Step::StopIfLate;
                    !is_deadline
                }
                Err(error) => return Err(error),
            };
            failed.extend(has_failed.then_some(message));
        }
        drop(results);
        if let Some(error) = error {
            let cleared = db.execute(AssertSqlSafe(clear(variables, &self.steps[..done]))).await;
            if done < BEGIN.len() || store.classify(&error).is_some() {
                return Err(error);
            }
            cleared?;
        }
        if failed.is_empty() {
            return Ok(Ran::Applied(effects));
        }
        db.execute(UNDO).await?;
        Ok(Ran::Failed(failed))
    }
}

fn set_all(variables: usize, value: &str) -> String {
    let assignments = (1..=variables).map(|number| format!(",@aftercommit_{number}={value}"));
    format!("SET @aftercommit_deadline = NULL{}", String::from_iter(assignments))
}

/// Frees the values, and the statements that these steps have prepared.
fn clear(variables: usize, steps: &[(usize, Step)]) -> String {
    let prepared = 0..steps.iter().filter(|(_, step)| *step == Step::Prepare).count();
    set_all(variables, "NULL")
        + &String::from_iter(prepared.map(|number| format!(";DEALLOCATE PREPARE aftercommit_{number}")))
}
