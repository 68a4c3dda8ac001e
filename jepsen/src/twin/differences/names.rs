//! Replaces the values that a server chooses by names: ids, addresses, ids of leases, tokens.
//!
//! Two servers choose different values, so scripts and recorded answers say `$m1`. A name is better
//! than leaving the value out: if an answer has another member's id instead of the first one's,
//! that stays visible.
//!
//! ```text
//! $cluster $m1 $m2 ..      ids of the cluster and its members; the first leader is `$m1`
//! name:"$n1" ..            members' names
//! $client1 $peer1 ..       members' URLs
//! $lease1 ..               ids of leases that the server chose, in the order of their grants
//! $found1 ..               ids of leases that the server chose without telling
//! $added1 ..               ids of members that were added; $added is the last one's
//! $granted                 the id of the lease of the last `ctl lease grant`
//! $token1 ..               tokens of logins
//! ```
//!
//! Worked example: bound to `4242`, `$lease1` in a request becomes `4242`; in an answer `ID:4242`
//! becomes `ID:$lease1`, and the key `lock/1092` (the same in hexadecimal) becomes
//! `lock/$lease1.hex`.

use std::collections::BTreeMap;

/// The placeholder names of one cluster, such as `$m1`, and their values.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// The values in answers with their names, the longest value first.
    shown: Vec<(String, String)>,
    meaning: BTreeMap<String, String>,
    counts: BTreeMap<&'static str, usize>,
}

impl Names {
    pub fn bind(&mut self, name: &str, value: &str) {
        if value.is_empty() || value == "0" {
            return;
        }
        self.meaning.insert(name.to_owned(), value.to_owned());
        self.shown.retain(|(other, _)| other != value);
        self.shown.push((value.to_owned(), name.to_owned()));
        self.shown.sort_by_key(|(written, _)| std::cmp::Reverse(written.len()));
    }

    /// Binds a value to the next placeholder of its kind, such as `$lease2`. The hexadecimal form
    /// of a number gets a placeholder, too.
    pub(crate) fn bind_next(&mut self, kind: &'static str, value: &str) {
        let count = self.counts.entry(kind).or_default();
        *count += 1;
        let name = format!("${kind}{count}");
        self.bind(&name, value);
        if let Ok(number) = value.parse::<i64>() {
            self.bind(&format!("{name}.hex"), &format!("{number:x}"));
        }
    }

    /// Binds placeholders to server-chosen lease ids that appear only in an answer's key-value pairs.
    pub(crate) fn meet_leases(&mut self, text: &str) {
        for part in text.split("lease:").skip(1) {
            let end = part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len());
            let id = &part[..end];
            // Tells the server's ids from a script's, which are small or `i64::MAX`.
            let chosen = id.len() > 12 && id != i64::MAX.to_string();
            if chosen && !self.shown.iter().any(|(written, _)| written == id) {
                self.bind_next("found", id);
            }
        }
    }

    /// Adds a placeholder for a value. Requests may use it, but answers never show it.
    pub fn alias(&mut self, name: &str, value: &str) {
        self.meaning.insert(name.to_owned(), value.to_owned());
    }

    /// Replaces the names in a text by their values. Other text stays as it is.
    pub fn resolve(&self, text: &str) -> String {
        if !text.contains('$') {
            return text.to_owned();
        }
        let mut text = expand_fill(text);
        // Longer names first: $lease10 begins with $lease1.
        let mut names: Vec<_> = self.meaning.iter().collect();
        names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        for (name, value) in names {
            text = text.replace(name.as_str(), value);
        }
        text
    }

    /// Replaces the values in a text by their names.
    pub fn hide(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (written, name) in &self.shown {
            text = replace_whole(&text, written, name);
        }
        shorten_fill(&text)
    }
}

/// Replaces each `from` that has no letter or digit directly before or after it.
fn replace_whole(text: &str, from: &str, to: &str) -> String {
    let part = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(from) {
        let behind = &rest[at + from.len()..];
        let before = rest[..at].chars().next_back().or(out.chars().next_back());
        let whole = !part(before) && !part(behind.chars().next());
        out.push_str(&rest[..at]);
        out.push_str(if whole { to } else { from });
        rest = behind;
    }
    out.push_str(rest);
    out
}

/// A run of at least this many letters `x` is written as `$fill(N)`.
const FILL_MIN: usize = 65;

fn expand_fill(text: &str) -> String {
    let Some((before, rest)) = text.split_once("$fill(") else { return text.to_owned() };
    let (count, after) = rest.split_once(')').unwrap_or((rest, ""));
    format!("{before}{}{}", "x".repeat(count.parse().unwrap_or(0)), expand_fill(after))
}

fn shorten_fill(text: &str) -> String {
    let Some(at) = text.find(&"x".repeat(FILL_MIN)) else { return text.to_owned() };
    let after = text[at..].trim_start_matches('x');
    format!("{}$fill({}){}", &text[..at], text.len() - at - after.len(), shorten_fill(after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_resolved_to_values_and_values_are_replaced_by_names() {
        let mut names = Names::default();
        names.bind("$m1", "77");
        names.bind_next("lease", "4242");
        names.bind_next("lease", "5");
        assert_eq!(names.resolve("ID:$lease1,x:$m1,$none"), "ID:4242,x:77,$none");
        assert_eq!(
            names.hide("ID:4242,key:\"lock/1092\",n:777"),
            "ID:$lease1,key:\"lock/$lease1.hex\",n:777"
        );
        assert_eq!(names.hide("77 77"), "$m1 $m1");
    }

    #[test]
    fn a_long_run_of_x_is_abbreviated_as_fill() {
        let names = Names::default();
        let long = names.resolve("value:\"$fill(100)\"");
        assert_eq!(long.len(), "value:\"\"".len() + 100);
        assert_eq!(names.hide(&long), "value:\"$fill(100)\"");
        assert_eq!(names.hide("xx a x"), "xx a x");
    }
}
