use std::fmt;

use super::Card;
use crate::program::Component;

impl fmt::Display for Card {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut row = |name: &str, value: &str| writeln!(f, "{name:18} {value}");
        row("experiment", self.experiment)?;
        if let Some(counter) = self.counter {
            row("counter-experiment", counter)?;
        }
        row("broker", &self.product)?;
        row("database", self.database)?;
        row("program", &describe(&self.components.program))?;
        row("broker client", &describe(&self.components.broker_client))?;
        row("broker server", &describe(&self.components.broker))?;
        row("database client", &describe(&self.components.database_client))?;
        row("database server", &describe(&self.components.database))?;
        row("captured at", &self.captured_at)?;
        row("duration", &format!("{} ms", self.duration_ms))?;
        let codes = self.exit_codes;
        row(
            "exit codes",
            &format!("producer {}, crashed {}, drained {}", codes.producer, codes.crashed, codes.drained),
        )?;
        for assertion in &self.assertions {
            row("assertion", &assertion.to_string().replacen("[assert] ", "", 1))?;
        }
        row("verdict", &self.verdict_text())
    }
}

fn describe(component: &Component) -> String {
    let digest = component.sha256.as_ref().map(|digest| format!(", sha256 {digest}"));
    format!("{}{}", component.version, digest.unwrap_or_default())
}
