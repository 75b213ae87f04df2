//! Collects and prints the findings.

use aftercommit::admin::driver::doctor::Level;
use aftercommit::core::Finding;
use aftercommit::core::driver::inert;
use aftercommit_diagnostics::command::CommandError;
use serde_json::json;

use crate::{exit, output};

#[derive(Clone, Copy)]
pub(crate) enum Area {
    Broker,
    Database,
    Retention,
    Original,
    Connector,
    Copy,
}

impl Area {
    const fn name(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Database => "database",
            Self::Retention => "retention",
            Self::Original => "original",
            Self::Connector => "connector",
            Self::Copy => "copy",
        }
    }
}

#[derive(Default)]
pub(crate) struct Report {
    findings: Vec<(Area, Finding)>,
    /// Whether a server could not be checked at all.
    is_incomplete: bool,
}

impl Report {
    /// Skips a finding that is already listed. A queue file and an SQLite database both report the library that they share.
    pub(crate) fn add(&mut self, area: Area, findings: impl IntoIterator<Item = Finding>) {
        for finding in findings {
            if self.findings.iter().all(|(_, listed)| *listed != finding) {
                self.findings.push((area, finding));
            }
        }
    }

    /// A server that fails becomes a finding, so that the other checks still run.
    pub(super) fn add_result(
        &mut self,
        area: Area,
        checked: Result<Vec<Finding>, CommandError>,
    ) -> Result<(), CommandError> {
        match checked {
            Ok(findings) => self.add(area, findings),
            Err(CommandError::Failed { message, advice, .. }) => {
                self.is_incomplete = true;
                self.add(area, [Finding::unseen(format!("the {}", area.name()), message, advice)]);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    #[cfg(feature = "console")]
    pub(super) fn into_findings(self) -> Vec<Finding> {
        self.findings.into_iter().map(|(_, finding)| finding).collect()
    }

    /// Returns the exit code.
    pub(crate) fn print(mut self, as_json: bool) -> u8 {
        self.findings.sort_by_key(|(_, finding)| Level::of(finding));
        let count = |level| self.findings.iter().filter(|(_, finding)| Level::of(finding) == level).count();
        let [errors, risks, warnings, unchecked] =
            [Level::Error, Level::Risk, Level::Warning, Level::Unchecked].map(count);
        let (code, verdict) = match (errors + risks, self.is_incomplete) {
            (0, false) => (exit::OK, "no risk of loss in what was checked"),
            (0, true) => (exit::NOT_RUN, "a server could not be checked"),
            _ => (exit::FAILED, "fix the errors and risks"),
        };
        if as_json {
            let findings = self.findings.iter().map(|(area, finding)| {
                let (level, Finding { place, what, .. }) = (Level::of(finding).as_str(), finding);
                json!({ "level": level, "area": area.name(), "place": place, "consequence": what, "fix": finding.fix() })
            });
            output::out(json!({ "findings": findings.collect::<Vec<_>>(), "exitCode": code }));
            return code;
        }
        for (_, finding) in &self.findings {
            let [place, what, fix] =
                [finding.place.as_str(), finding.what.as_str(), finding.fix()].map(inert);
            output::out(format!("{}: {place}\n  {what}\n  fix: {fix}\n", Level::of(finding).as_str()));
        }
        output::out(format!(
            "errors {errors}, risks {risks}, warnings {warnings}, unchecked {unchecked}: {verdict}"
        ));
        code
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_of_two_areas_is_listed_once() {
        let outdated = |place| Finding::risk(place, "it is outdated", "upgrade it");
        let mut report = Report::default();
        report.add(Area::Broker, [outdated("SQLite")]);
        report.add(Area::Database, [outdated("SQLite"), outdated("the schema")]);
        let places = Vec::from_iter(report.findings.iter().map(|(_, finding)| finding.place.as_str()));
        assert_eq!(places, ["SQLite", "the schema"]);
    }
}
