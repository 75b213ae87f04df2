//! Collects the output of failed tests for the end of a long run.

use std::fmt;

/// How many lines from the start and the end of a failure are repeated.
const HEAD: usize = 25;
const TAIL: usize = 25;

/// The blocks of failed tests, as test binaries print them: `---- NAME stdout ----` or `---- NAME ----`, then text.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    blocks: Vec<Vec<String>>,
    in_block: bool,
}

impl Failures {
    pub(crate) fn read(&mut self, line: &str) {
        if line.starts_with("---- ") && line.ends_with(" ----") {
            self.blocks.push(Vec::new());
            self.in_block = true;
        } else if line == "failures:" || line.starts_with("test result: ") {
            self.in_block = false;
        }
        if let (true, Some(block)) = (self.in_block, self.blocks.last_mut()) {
            block.push(line.to_owned());
        }
    }

    /// Records a failure that no test harness reported.
    pub(crate) fn add(&mut self, name: &str, output: &str) {
        self.blocks.push(format!("---- {name} ----\n{output}").lines().map(str::to_owned).collect());
    }

    /// Turns the names of the tests into their ids.
    pub(crate) fn qualify(&mut self, binary: &str) {
        for heading in self.blocks.iter_mut().filter_map(|block| block.first_mut()) {
            *heading = heading.replacen("---- ", &format!("---- {binary}::"), 1);
        }
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let headings = self.blocks.iter().filter_map(|block| block.first());
        headings.map(|heading| heading.trim_matches(['-', ' ']).trim_end_matches(" stdout"))
    }

    /// Prints the output of each failure, then all names together.
    pub(crate) fn print(&self) {
        print!("{self}");
        self.names().for_each(|name| println!("FAILED: {name}"));
    }

    pub(crate) fn append(&mut self, mut other: Self) {
        self.blocks.append(&mut other.blocks);
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for block in &self.blocks {
            let left_out = block.len().saturating_sub(HEAD + TAIL);
            for (number, line) in block.iter().enumerate() {
                if left_out == 0 || number < HEAD || number >= HEAD + left_out {
                    writeln!(f, "{line}")?;
                } else if number == HEAD {
                    writeln!(f, "[{left_out} lines omitted: see above or target/test-output]")?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> String {
        let mut failures = Failures::default();
        text.lines().for_each(|line| failures.read(line));
        failures.to_string()
    }

    #[test]
    fn only_the_output_of_failed_tests_is_kept() {
        let text = "running 2 tests\ntest a ... ok\ntest b ... FAILED\n\nfailures:\n\n---- b stdout ----\nwhy\n\n\n\
                    failures:\n    b\n\ntest result: FAILED. 1 passed; 1 failed; 0 ignored\nrunning 1 test\n";
        assert_eq!(read(text), "---- b stdout ----\nwhy\n\n\n");
    }

    #[test]
    fn long_output_is_truncated_in_the_middle() {
        let lines: Vec<_> = (0..100).map(|number| number.to_string()).collect();
        let shown = read(&format!("---- b ----\n{}\ntest result: FAILED. ", lines.join("\n")));
        let shown: Vec<_> = shown.lines().collect();
        assert_eq!(shown.len(), HEAD + 1 + TAIL);
        assert_eq!(shown.first(), Some(&"---- b ----"));
        assert_eq!(shown[HEAD], "[51 lines omitted: see above or target/test-output]");
        assert_eq!(shown.last(), Some(&"99"));
    }

    #[test]
    fn names_are_ids_with_either_harness() {
        let mut failures = Failures::default();
        ["---- a::b stdout ----", "why", "---- c ----"].into_iter().for_each(|line| failures.read(line));
        failures.qualify("core/lib");
        assert_eq!(failures.names().collect::<Vec<_>>(), ["core/lib::a::b", "core/lib::c"]);
    }

    #[test]
    fn summary_is_empty_without_failures() {
        assert_eq!(read("running 1 test\ntest a ... ok\n\ntest result: ok. 1 passed"), "");
    }
}
