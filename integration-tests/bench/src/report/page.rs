//! Updates a Markdown page, and the data file and chart that share its name.
//!
//! To regenerate them without measuring, run `cargo run -p aftercommit-bench -- report docs/reference/benchmarks.md`.

use std::fs;
use std::path::Path;

use super::data::Data;
use super::{Report, chart, table};
use crate::error::{Error, Result};

const BEGIN: &str = "<!-- generated -->";
const END: &str = "<!-- /generated -->";

impl Report {
    /// Merges the results into the page's data file, then calls [`regenerate`].
    ///
    /// # Errors
    /// If a file cannot be read or written, the data file is invalid, or the page has no markers.
    pub(crate) fn write(&self, page: &Path) -> Result<()> {
        let file = page.with_extension("csv");
        let mut data = if file.exists() { load(&file)? } else { Data::default() };
        data.merge(self);
        save(&file, &data.to_csv()?)?;
        regenerate(page)
    }
}

/// Replaces the table in `NAME.md` and the chart `NAME.svg`, using only `NAME.csv`.
///
/// # Errors
/// If a file cannot be read or written, the data file is invalid, or the page has no markers.
pub(crate) fn regenerate(page: &Path) -> Result<()> {
    let data = load(&page.with_extension("csv"))?;
    let text = with_table(&read(page)?, &data)
        .ok_or_else(|| Error::new(format!("{} lacks the line {BEGIN} or {END}", page.display())))?;
    save(page, &text)?;
    save(&page.with_extension("svg"), &chart::render(&data))
}

fn with_table(page: &str, data: &Data) -> Option<String> {
    let (head, rest) = page.split_once(BEGIN)?;
    let (_, tail) = rest.split_once(END)?;
    Some(format!("{head}{BEGIN}\n\n{}\n{END}{tail}", table::render(data)))
}

fn load(file: &Path) -> Result<Data> {
    Data::parse(&read(file)?)
        .map_err(|error| Error::new(format!("failed to parse {}: {error}", file.display())))
}

fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file)
        .map_err(|error| Error::new(format!("failed to read {}: {error}", file.display())))
}

fn save(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).map_err(|error| Error::new(format!("failed to write {}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_table_and_chart_match_the_data_file() {
        const FIX: &str = "run `cargo run -p aftercommit-bench -- report docs/reference/benchmarks.md`";
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/benchmarks.md");
        let (page, data) = (read(&file).unwrap(), load(&file.with_extension("csv")).unwrap());
        assert!(with_table(&page, &data) == Some(page), "the table is out of date: {FIX}");
        let chart = read(&file.with_extension("svg")).unwrap();
        assert!(chart::render(&data) == chart, "the chart is out of date: {FIX}");
    }
}
