//! Tests of `holdfast help`, and of the answer to a mistyped command.

use std::collections::BTreeMap;

use crate::world::holdfast;

#[test]
fn help_shows_the_usage_of_its_topic() {
    for topic in [
        "",
        "help",
        "ctl",
        "ctl member add",
        "util",
        "util snapshot",
        "test-cluster",
        "gateway",
        "grpc-proxy start",
    ] {
        let page = holdfast(format!("help {topic}").trim());
        assert!(page.code == 0 && page.text().contains("Usage:"), "{topic}: {page:?}");
        assert_eq!(page, holdfast(format!("{topic} --help").trim()), "{topic}");
    }
}

#[test]
fn a_mistyped_command_gets_advice_in_plain_text() {
    for (words, advice) in [
        ("clt get a", "Did you mean 'holdfast ctl'?"),
        ("etcdctl", "Did you mean 'holdfast ctl'?"),
        ("member list", "Did you mean 'holdfast ctl member'?"),
        ("version", "Did you mean 'holdfast --version'?"),
        ("help gatway", "Did you mean 'holdfast help gateway'?"),
        ("start", "Run 'holdfast help' for usage."),
    ] {
        let ended = holdfast(words);
        assert!(ended.err.starts_with("Error: "), "{ended:?}");
        assert_eq!((ended.code, ended.text(), ended.err.lines().last()), (1, "", Some(advice)));
    }
}

#[test]
fn the_groups_of_flags_are_the_sections_of_the_manual() {
    let mut documented = BTreeMap::new();
    for section in include_str!("../../../docs/CONFIGURATION.md").split("\n## ") {
        let rows = section.lines().filter(|row| !row.contains("| No effect"));
        let flags = rows.filter_map(|row| row.strip_prefix("| `--")?.split('`').next());
        documented.extend(flags.map(|flag| (flag, section.lines().next().unwrap_or_default())));
    }
    assert!(documented.len() > 100, "{documented:?}");
    let help = holdfast("--help");
    let page = help.text();
    for (flag, title) in documented {
        let groups = page.split("\n\n").filter(|group| group.contains(&format!("\n  --{flag} '")));
        let titles: Vec<_> = groups.filter_map(|group| group.split(':').next()).collect();
        assert_eq!(titles, [title], "add --{flag} to config/text/groups.rs");
    }
}
