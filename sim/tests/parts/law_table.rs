//! Tests that the table in `src/laws.rs` agrees with the code.

use std::path::Path;

use holdfast_sim::laws::{Checkers, Violation};

#[test]
fn each_law_is_checked_in_the_file_that_its_row_names() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let read = |file: &str| {
        std::fs::read_to_string(source.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
    };
    let table = read("laws.rs");
    let mut listed = Vec::new();
    for row in table.lines().filter_map(|line| line.strip_prefix("//! | ")).skip(1) {
        let (id, _) = row.split_once(' ').expect("a row begins with an id");
        let file = row.rsplit('`').nth(1).expect("a row ends with a file");
        assert_eq!(row.split(" | ").count(), 4, "{id} needs a name, a sentence and a file");
        assert!(read(file).contains(&format!("\"{id}\"")), "{file} does not check {id}");
        listed.push(id);
    }
    for id in Checkers::new(None).ids() {
        assert!(listed.contains(&id), "the table lacks {id}");
    }
}

#[test]
fn a_violation_shows_the_name_of_its_law() {
    let violation = Violation { checker: "R3", at: Default::default(), what: "why".into() };
    assert!(violation.to_string().starts_with("R3 (term and vote) at "), "{violation}");
}
