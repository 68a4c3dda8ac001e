//! Describes the machine from /proc: its processor, memory, kernel and load.

use std::fs;

/// Facts about the machine, as names and values. Unreadable ones are left out.
pub(super) fn describe() -> Vec<(&'static str, String)> {
    let read = |file: &str| fs::read_to_string(format!("/proc/{file}")).ok();
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let averages = |load: String| Vec::from_iter(load.split_whitespace().take(3)).join(" ");
    let facts = [
        ("processor", read("cpuinfo").and_then(|text| field(&text, "model name"))),
        ("cores", Some(cores.to_string())),
        ("memory", read("meminfo").and_then(|text| field(&text, "MemTotal"))),
        ("kernel", read("sys/kernel/osrelease").map(|kernel| kernel.trim().to_owned())),
        ("load_at_start", read("loadavg").map(averages)),
    ];
    facts.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn field(text: &str, name: &str) -> Option<String> {
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_value_is_the_text_after_its_name_and_colon() {
        let text = "model\t: 1\nmodel name\t: Some: thing\n";
        assert_eq!(field(text, "model name"), Some("Some: thing".to_owned()));
        assert_eq!(field(text, "stepping"), None);
    }
}
