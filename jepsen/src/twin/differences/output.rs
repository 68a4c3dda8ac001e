//! Rules for the values in a command's output that differ between any two runs.
//!
//! The output arrives as one line, with escapes for line ends and for bytes that are no text.
//!
//! Worked example: `took = 1.9ms` becomes `took = #` in the output of `endpoint health`.

use std::num::NonZeroU16;

use super::names::Names;

/// The TTL of the leases that the twin grants for commands.
pub(crate) const TTL: u64 = 9_000;

/// Masks the values in a command's output that differ between runs. `meant` is the command's full
/// name, such as `lease grant`.
pub(crate) fn comparable(meant: &str, text: &str, names: &mut Names) -> String {
    if text.contains("Usage:") {
        return "a help page".to_owned();
    }
    let text = without_term(text);
    let names_release = ["version", "endpoint status"].contains(&meant);
    let text = if names_release { with_recorded_patch(&text) } else { text };
    match meant {
        "lease grant" => without_granted(&text, names),
        "lease timetolive" => {
            let is_left = |word: &str| word.trim_end_matches('s').parse().is_ok_and(is_remaining);
            // Sorts the words, because etcd lists a lease's keys in the random order of a Go map.
            let text = masked(&text, is_left);
            let has_keys = text.contains("Key") || text.contains("keys");
            let mut words: Vec<&str> = words(&text).collect();
            words.sort_unstable();
            if has_keys { words.concat() } else { text }
        }
        // Sizes, indexes and durations differ between servers.
        "endpoint status" | "endpoint health" | "defrag" => {
            let is_number = |word: &str| word.starts_with(|it: char| it.is_ascii_digit());
            // Versions and addresses have several dots, so they are not masked.
            unpadded(&masked(&text, |word| is_number(word) && word.matches('.').count() < 2))
        }
        // The hash and the size depend on the layout of the file.
        "snapshot status" => unpadded(&masked(&text.replace(" kB", "kB"), |word| {
            word.ends_with("kB") || word.len() > 4 && word.bytes().all(|it| it.is_ascii_hexdigit())
        })),
        _ => text,
    }
}

/// Each program prints its own patch release of 3.7. The storage version 3.7.0 stays as it is.
fn with_recorded_patch(text: &str) -> String {
    let is_patch =
        |word: &str| word.strip_prefix("3.7.").is_some_and(|it| it.parse::<NonZeroU16>().is_ok());
    words(text).map(|word| if is_patch(word) { "3.7.1" } else { word }).collect()
}

fn is_remaining(seconds: u64) -> bool {
    (TTL / 2..=TTL).contains(&seconds)
}

/// Splits text into words and single other characters. `\n` and its like count as one character.
fn words(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let first = text.chars().next()?;
        let end = match text.find(|it: char| !it.is_alphanumeric() && it != '.') {
            _ if first == '\\' => 2.min(text.len()),
            Some(0) => first.len_utf8(),
            end => end.unwrap_or(text.len()),
        };
        let word;
        (word, text) = text.split_at(end);
        Some(word)
    })
}

fn masked(text: &str, is_own: impl Fn(&str) -> bool) -> String {
    words(text).map(|word| if is_own(word) { "#" } else { word }).collect()
}

/// Removes the padding of tables and the units of sizes, because both depend on the masked values.
fn unpadded(text: &str) -> String {
    let mut kept: Vec<&str> =
        words(text).filter(|word| !["B", "kB", "MB"].contains(word)).collect();
    kept.dedup_by(|word, before| word == before && [" ", "-", "─"].contains(word));
    kept.concat()
}

/// Masks the Raft term, which differs between the two servers.
fn without_term(text: &str) -> String {
    let mut text = text.to_owned();
    for term in 1..10 {
        for field in ["\"raft_term\":", "\"RaftTerm\" : "] {
            text = text.replace(&format!("{field}{term}"), &format!("{field}#"));
        }
        // In protobuf output, the tag byte of `raft_term` prints as a space.
        text = text.replace(&format!(" \\u{{{term}}}"), " #");
    }
    text
}

/// Replaces the id of a lease that the server has chosen by `$granted`. The id is the first long
/// number after the header.
fn without_granted(text: &str, names: &mut Names) -> String {
    let after = ["lease ", "\"ID\":", "\"ID\" : "].iter().find_map(|field| text.split_once(field));
    let Some(id) = after.and_then(|(_, after)| words(after).next()) else {
        names.alias("$granted", "404");
        return text.to_owned();
    };
    let number = i64::from_str_radix(id, if id.len() == 16 { 16 } else { 10 });
    names.bind("$granted", &number.unwrap_or_default().to_string());
    text.replace(id, "$granted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_patch_number_of_a_programs_own_release_may_differ() {
        let shown = |meant, text| comparable(meant, text, &mut Names::default());
        assert_eq!(shown("version", r"etcdctl version: 3.7.5\n"), r"etcdctl version: 3.7.1\n");
        assert_eq!(shown("endpoint status", "3.7.12, 3.7.0, 3.6.5"), "3.7.1, 3.7.0, 3.6.5");
        assert_eq!(shown("get", "3.7.5"), "3.7.5");
    }
}
