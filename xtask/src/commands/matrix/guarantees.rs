//! Reads the groups of guarantees and the tests they cite from docs/internals/tests.md.

/// A section of the page, with the conformance tests that check it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) title: String,
    pub(super) tests: Vec<String>,
}

/// Reads the table under `## Conformance tests`. A row's first cell names its group, or is empty to continue the previous one. A test
/// is cited as a code span of the form `topic::test`. Groups that cite none are left out.
pub(super) fn read(page: &str) -> Vec<Group> {
    let section = page.lines().skip_while(|line| *line != "## Conformance tests").skip(1);
    let mut groups = Vec::new();
    for line in section.take_while(|line| !line.starts_with("## ")) {
        let Some((title, cells)) = line.strip_prefix('|').and_then(|row| row.split_once('|')) else {
            continue;
        };
        if !title.trim().is_empty() {
            groups.push(Group { title: title.trim().to_owned(), tests: Vec::new() });
        }
        if let Some(group) = groups.last_mut() {
            let spans = cells.split('`').skip(1).step_by(2);
            group.tests.extend(spans.filter(|span| is_test(span)).map(str::to_owned));
        }
    }
    groups.retain(|group| !group.tests.is_empty());
    groups
}

fn is_test(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let part = |part: &str| !part.is_empty() && part.chars().all(allowed);
    name.split_once("::").is_some_and(|(topic, test)| part(topic) && part(test))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_rows_that_cite_tests_are_grouped_by_their_first_cell() {
        let page = "# Title\n\n| Before | `a::b` |\n\n## Conformance tests\n\n`a::b`\n\n| Section | Tests |\n|---|---|\n\
                    | Tested | `a::b_c`, `Config::with_it` |\n| | `d::e2` |\n| By a command | `cargo xtask test a::` |\n\n\
                    ## Other\n\n| After | `a::b` |\n";
        let group =
            Group { title: "Tested".to_owned(), tests: vec!["a::b_c".to_owned(), "d::e2".to_owned()] };
        assert_eq!(read(page), [group]);
    }
}
