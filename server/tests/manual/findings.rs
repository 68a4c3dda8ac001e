//! Generates the table of findings (problems that a member detects) in `docs/TROUBLESHOOTING.md`
//! from the values that members log.
//!
//! `UPDATE=1 cargo test -p holdfast-server --test manual findings` rewrites it.

use std::fs;
use std::path::Path;

use holdfast_core::fencing::advice::{Addressee, Consequence, Finding, Remedy, sentence};

const HEAD: &str = "| the log says | the member | usual cause | remedies |\n|---|---|---|---|\n";

fn table() -> String {
    let (mut text, mut remedies) = (HEAD.to_owned(), Vec::<Remedy>::new());
    for finding in Finding::ALL {
        let numbers = Vec::from_iter(finding.remedies().iter().map(|remedy| {
            let known = remedies.iter().position(|known| known == remedy);
            remedies.extend(known.is_none().then_some(remedy));
            known.map_or(remedies.len(), |place| place + 1).to_string()
        }));
        let consequence = match finding.consequence() {
            Consequence::GoesOn => "goes on",
            Consequence::Fenced => "is fenced",
            Consequence::Withdraws => "serves no clients",
            Consequence::Exits => "exits",
        };
        let (message, cause, numbers) = (finding.message(), finding.cause(), numbers.join(", "));
        text += &format!("| `{message}` | {consequence} | {cause} | {numbers} |\n");
    }
    let lines =
        (1..).zip(&remedies).map(|(n, it)| format!("\n{n}. {}", sentence(it, &Addressee::ANY)));
    text + &lines.collect::<String>() + "\n"
}

#[test]
fn the_troubleshooting_document_has_the_advice_that_members_log() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/TROUBLESHOOTING.md");
    let page = fs::read_to_string(&path).expect("the page exists");
    let (before, rest) = page.split_once(HEAD).expect("the page has the table");
    let (_, after) = rest.split_once("\n#").expect("a heading follows the remedies");
    let wanted = format!("{before}{}\n#{after}", table());
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(&path, wanted).expect("the page can be written");
    }
    assert!(page == wanted, "the table is outdated: run this test with UPDATE=1");
}
