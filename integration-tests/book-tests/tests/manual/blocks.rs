//! Compiles or parses the manual's code blocks. The program's own tests parse its config files and command lines.

use toml::de::DeTable;

use crate::pages::{Page, pages, released_pages};

#[allow(dead_code, reason = "nothing calls an example")]
mod rust {
    include!(concat!(env!("OUT_DIR"), "/pages.rs"));
}

/// If one of these needs a change, that change is an upgrade step in the changelog.
#[allow(dead_code, unreachable_pub, reason = "each was a program of its own, and nothing calls it")]
#[allow(unused_imports, reason = "`append` needed the trait `OutboxStore`")]
#[allow(clippy::empty_enums, reason = "SeaORM's macro generates one")]
mod released {
    include!(concat!(env!("OUT_DIR"), "/released.rs"));
}

/// The other tests would not see an indented block, or one marked `rust,ignore`.
#[test]
fn every_block_has_a_known_language() {
    for page in pages() {
        for fence in page.text.lines().filter(|line| line.contains("```")).step_by(2) {
            let known = [
                "```rust",
                "```toml",
                "```json",
                "```sql",
                "```python",
                "```typescript",
                "```console",
                "```text",
            ];
            assert!(known.contains(&fence), "{}: {fence:?} is not one of {known:?}", page.path);
        }
    }
}

#[test]
fn every_project_is_built_by_a_test() {
    let tests = Page::read("examples/tests/programs/standalone.rs").text;
    let mut projects = 0;
    for page in pages() {
        let mut is_project = false;
        for part in page.text.split("\n```toml\n") {
            if part.starts_with("[package]\n") {
                let name = part.split('"').nth(1).unwrap();
                assert!(tests.contains(&format!("\"{name}\"")), "{}: no test builds {name}", page.path);
                (is_project, projects) = (true, projects + 1);
            }
        }
        let mut outside = page.text.split("\n```toml\n").filter(|part| !part.starts_with("[package]\n"));
        let has_loose_block = is_project && outside.any(|part| part.contains("\n```rust\n"));
        assert!(!has_loose_block, "{}: a Rust block belongs to none of the page's projects", page.path);
    }
    assert!(projects > 5, "found only {projects} projects; has the notation changed?");
}

#[test]
fn toml_and_json_blocks_parse() {
    for page in pages() {
        for block in page.blocks("toml") {
            assert_eq!(DeTable::parse(block).err(), None, "{}", page.path);
        }
        for block in page.blocks("json") {
            let parsed = serde_json::from_str::<serde_json::Value>(block);
            assert!(parsed.is_ok(), "{}: {parsed:?}", page.path);
        }
    }
}

#[test]
fn manifests_name_existing_features() {
    let mut pages = pages();
    pages.extend(released_pages());
    let lines = pages.iter().flat_map(|page| page.blocks("toml")).flat_map(str::lines);
    let lists = lines.filter_map(|line| line.strip_prefix("aftercommit = ")?.split_once("features = ["));
    let features = Vec::from_iter(lists.flat_map(|(_, list)| list.split('"').skip(1).step_by(2)));
    assert!(features.contains(&"testing"), "found only {features:?}; has the notation changed?");
    assert_eq!(crate::commands::features_exist("crates/aftercommit", &features.join(",")), Ok(()));
}
