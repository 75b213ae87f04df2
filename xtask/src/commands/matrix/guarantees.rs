//! Reads the groups of guarantees and the tests they cite from docs/guarantees.md.

/// A `###` section that cites conformance tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) title: String,
    pub(super) tests: Vec<String>,
}

/// A test is cited as a code span of the form `topic::test`. Sections that cite none are left out.
pub(super) fn read(page: &str) -> Vec<Group> {
    page.split("\n#").filter_map(group).collect()
}

/// `section` starts after the first `#` of its heading.
fn group(section: &str) -> Option<Group> {
    let (title, body) = section.strip_prefix("## ")?.split_once('\n')?;
    let spans = body.split('`').skip(1).step_by(2);
    let tests: Vec<_> = spans.filter(|span| is_test(span)).map(str::to_owned).collect();
    (!tests.is_empty()).then(|| Group { title: title.to_owned(), tests })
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
    fn sections_that_cite_tests_are_groups() {
        let page = "# Title\n\n### Tested\n\n- It holds: `a::b_c`,\n  `d::e2`.\n- `Config::with_it`\n\n\
                    ### By a command\n\n`cargo xtask test -- a::`\n\n## Other\n\n`a::b`\n";
        let group =
            Group { title: "Tested".to_owned(), tests: vec!["a::b_c".to_owned(), "d::e2".to_owned()] };
        assert_eq!(read(page), [group]);
    }
}
