//! Tests that `docs/CONFIGURATION.md` has a row for every flag in the program's table.
//!
//! `UPDATE=1 cargo test -p holdfast-settings --lib documented` writes the rows again. It puts a new
//! flag at the end of the document; move its row to the right section.

use std::fs;
use std::path::Path;

use super::{FLAGS, Flag, Support};
use crate::config::file::keys;

fn row(flag: &Flag) -> String {
    let code = |text: &str| if text.is_empty() { String::new() } else { format!("`{text}`") };
    let meaning = match flag.standing {
        Support::Served => flag.description(),
        Support::Accepted => format!("No effect: {}.", flag.help),
        Support::Ignored => "No effect, as in etcd.".to_owned(),
    };
    let key = keys::of(flag).unwrap_or_default();
    let variable = super::variable(flag.name);
    format!(
        "| `--{}` | `{variable}` | {} | {} | {meaning} |",
        flag.name,
        code(key),
        code(flag.default)
    )
}

#[test]
fn the_documentation_lists_every_flag() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/CONFIGURATION.md");
    let page = fs::read_to_string(&path).expect("the page is there");
    let mut missing: Vec<&Flag> =
        FLAGS.iter().filter(|flag| flag.standing != Support::Ignored).collect();
    let mut lines = Vec::new();
    for line in page.lines() {
        let name = line.strip_prefix("| `--").and_then(|rest| rest.split('`').next());
        match name.map(|name| missing.iter().position(|flag| flag.name == name)) {
            None => lines.push(line.to_owned()),
            Some(Some(at)) => lines.push(row(missing.remove(at))),
            // Drop the row: its flag no longer exists, or has an earlier row.
            Some(None) => {}
        }
    }
    lines.extend(missing.into_iter().map(row));
    let wanted = lines.join("\n") + "\n";
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(path, wanted).expect("the page can be written");
    }
    let differs = page.lines().zip(wanted.lines()).find(|(is, should)| is != should);
    assert!(
        page == wanted,
        "run this test with UPDATE=1: the first row that differs is {differs:?}"
    );
}
