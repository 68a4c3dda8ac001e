//! Checks that `docs/FENCED.md` has each finding (a problem that a member detects), and
//! exactly its remedies, in the words that members log.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use holdfast_core::fencing::advice::{Addressee, Consequence, Finding, sentence};

#[test]
fn the_manual_has_the_advice_that_members_log() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/FENCED.md");
    let page = fs::read_to_string(&path).expect("the page exists");
    let list_after = |text: &str| {
        let (_, rest) = page.split_once(text).unwrap_or_else(|| panic!("the page lacks: {text}"));
        let items = rest.lines().map(|line| line.strip_prefix("- "));
        Vec::from_iter(items.skip_while(Option::is_none).map_while(|item| item.map(str::to_owned)))
    };
    let last_resorts = list_after("## Last resorts");
    for finding in Finding::ALL {
        let consequence = match finding.consequence() {
            Consequence::GoesOn => "goes on",
            Consequence::Fenced => "is fenced",
            Consequence::Withdraws => "serves no clients",
            Consequence::Exits => "exits",
        };
        let (message, cause) = (finding.message(), finding.cause());
        let mut listed = list_after(&format!("**`{message}`**: {cause} The member {consequence}."));
        if listed.pop_if(|last| last.contains("(#last-resorts)")).is_some() {
            listed.extend_from_slice(&last_resorts);
        }
        let logged = finding.remedies().iter().map(|remedy| sentence(remedy, &Addressee::ANY));
        assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from_iter(logged), "{message}");
    }
}
