//! Tests that the planted bugs fit the source, are listed in `sim/MUTANTS.md`, and are found.
//!
//! `UPDATE=1` rewrites the list.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use holdfast_planted::{Output, check_patches, run_tests};

#[test]
fn every_patch_fits_the_source() {
    assert_eq!(check_patches(), Ok(()));
}

#[test]
#[ignore = "it builds the workspace again; .ci/run has a step for it"]
fn every_planted_bug_is_found() {
    assert_eq!(run_tests(None, Output::OfFailures), Ok(()));
}

#[test]
fn mutants_md_lists_the_planted_bugs() {
    let path = workspace().join("sim/MUTANTS.md");
    let page = read(&path);
    let (manual, listed) = page.split_once(LIST_HEAD).expect("the page ends with the list");
    let list = list();
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(path, [manual, LIST_HEAD, &list].concat()).expect("it can be written");
    }
    let first = list.lines().find(|row| !listed.contains(row));
    assert!(listed == list, "UPDATE=1 cargo test -p holdfast-planted rewrites the list: {first:?}");
}

/// The list in `sim/MUTANTS.md` follows this text.
const LIST_HEAD: &str = "| why it is caught |\n|---|---|---|---|---|\n";

/// Builds the rows of the list by parsing the source of the table of bugs, because that table is
/// compiled only with the feature `mutants`.
fn list() -> String {
    let numbers = read(&workspace().join("core/src/support/mutant.rs"));
    let table = read(&workspace().join("sim/src/mutants/table.rs"));
    let folder = fs::read_dir(workspace().join("sim/planted/bugs")).expect("the patches are there");
    let patches: Vec<String> =
        folder.map(|file| read(&file.expect("they can be listed").path())).collect();
    let (mut rows, mut why) = (Vec::new(), Vec::new());
    for line in table.lines().map(str::trim) {
        why.extend(line.strip_prefix("// "));
        let Some(row) = line.strip_prefix("row(Bug::") else { continue };
        let [name, law, _, what, _] = row.split('"').collect::<Vec<_>>()[..] else {
            panic!("this row does not have two strings: {line}")
        };
        let name = name.trim_end_matches([',', ' ']);
        let number = number_of(name, &numbers);
        let (files, why) = (files_with(name, &patches), std::mem::take(&mut why).join(" "));
        assert!(!files.is_empty(), "no patch plants {name}");
        assert!(!why.is_empty(), "no comment says why {name} is caught");
        rows.push((number, format!("| M{number} `{name}` | {what} | {files} | {law} | {why} |\n")));
    }
    rows.sort();
    rows.into_iter().map(|(_, row)| row).collect()
}

/// Finds the number of a bug in the source text of the enum `Bug`.
fn number_of(name: &str, source: &str) -> u16 {
    let number = source.lines().find_map(|line| {
        line.trim().strip_prefix(name)?.strip_prefix(" = ")?.strip_suffix(',')?.parse().ok()
    });
    number.unwrap_or_else(|| panic!("{name} has no number"))
}

/// The files in which the patches name a bug.
fn files_with(name: &str, patches: &[String]) -> String {
    let names = |part: &&str| part.split(|c: char| !c.is_alphanumeric()).any(|word| word == name);
    let parts = patches.iter().flat_map(|patch| patch.split("\n+++ ").skip(1));
    let planting = parts.filter(names);
    let files: BTreeSet<&str> = planting.filter_map(|part| part.lines().next()).collect();
    Vec::from_iter(files).join(", ")
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
