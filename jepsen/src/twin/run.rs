//! Runs steps on both sides, one after the other, and compares their answers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::client::{ClusterClient, Quiet};
use super::differences::known;
use super::differences::report::Difference;
use super::differences::rules::number_behind;
use super::generate::Generator;
use super::script::step::{Act, Step};
use super::script::{Entry, Script};

/// The idle timeouts for etcd's answers. The number of their lines is not known in advance.
const REFERENCE: Quiet =
    Quiet { missing: Duration::from_millis(350), done: Duration::from_millis(350) };

/// Longer idle timeouts for both sides when their answers differ, because the machine may be busy.
const LATE: Quiet = Quiet { missing: Duration::from_secs(2), done: Duration::from_secs(2) };

/// The idle timeouts for Holdfast's answers. It must give as many lines as etcd, and then no more.
const OURS: Quiet = Quiet { missing: Duration::from_secs(3), done: Duration::from_millis(60) };

#[derive(Debug, Default)]
pub struct Outcome {
    /// The steps, each with etcd's answer.
    pub entries: Vec<Entry>,
    /// The differences that are not listed as intended.
    pub differences: Vec<Difference>,
    /// How often each intended difference has occurred.
    pub listed: BTreeMap<&'static str, usize>,
    /// The differences after each server has restored the other one's snapshot.
    pub restored: Vec<String>,
    /// The error message, if a server has died.
    pub died: Option<String>,
}

pub enum Source<'a> {
    /// This many steps from the generator.
    Drawn(&'a mut Generator, usize),
    Script(&'a [Entry]),
}

impl Source<'_> {
    fn next(&mut self, nth: usize) -> Option<Step> {
        match self {
            Source::Drawn(generator, count) => (nth < *count).then(|| generator.next_step()),
            Source::Script(entries) => entries.get(nth).map(|entry| entry.step.clone()),
        }
    }
}

/// Runs steps on both sides until they end or there are `most` differences.
///
/// # Errors
/// A step is invalid.
pub async fn compare(
    (reference, ours): (&mut ClusterClient, &mut ClusterClient),
    mut source: Source<'_>,
    most: usize,
) -> Result<Outcome, String> {
    let mut outcome = Outcome::default();
    for nth in 0.. {
        let Some(step) = source.next(nth) else { break };
        let mut theirs = reference.run(&step, REFERENCE, None).await?;
        if let Source::Drawn(generator, _) = &mut source {
            generator.record_answer(&step, &theirs);
        }
        let mut answered = ours.run(&step, OURS, Some(theirs.len())).await?;
        if step.act == Act::Gather && theirs != answered {
            theirs = add_late(theirs, reference.run(&step, LATE, None).await?);
            answered = add_late(answered, ours.run(&step, LATE, None).await?);
        }
        match theirs != answered && is_hash_of_no_key(reference, &theirs, &answered).await? {
            true => *outcome.listed.entry("hash-of-no-key").or_default() += 1,
            false => compare_answers(&mut outcome, nth + 1, &step, &theirs, answered),
        }
        outcome.entries.push(Entry { remarks: Vec::new(), step, lines: theirs });
        if outcome.differences.len() >= most {
            break;
        }
    }
    Ok(outcome)
}

/// Whether two answers differ only in the hash after a compaction that has left no key, a case that
/// DIFFERENCES.md lists. Asks etcd whether a key is left, because the answers do not show it.
async fn is_hash_of_no_key(
    reference: &mut ClusterClient,
    theirs: &[String],
    ours: &[String],
) -> Result<bool, String> {
    let (theirs, ours) = (theirs.concat(), ours.concat());
    let Some(revision) = number_behind(&theirs, "hash_revision:") else { return Ok(false) };
    let without_hash = |text: &str| {
        text.replace(&format!("hash:{}", number_behind(text, "hash:").unwrap_or_default()), "")
    };
    let mut count_at = async |revision: i64| {
        let all = format!("key:\"\\000\",range_end:\"\\000\",count_only:true,revision:{revision}");
        reference.run(&Step::call("KV.Range", all), REFERENCE, None).await.map(|it| it.concat())
    };
    let (then, before) = (count_at(revision).await?, count_at(revision - 1).await?);
    let is_empty = then.starts_with("ok") && !then.contains("count:");
    Ok(is_empty && before.contains("compacted") && without_hash(&theirs) == without_hash(&ours))
}

/// Adds late lines to the earlier lines of the same call, as if all had come together.
fn add_late(mut lines: Vec<String>, late: Vec<String>) -> Vec<String> {
    lines.extend(late);
    lines.sort_by(|one, other| call_of(one).cmp(call_of(other)));
    let calls = lines.chunk_by(|one, other| call_of(one) == call_of(other));
    calls
        .flat_map(|lines| {
            let start = format!("{}: ", call_of(&lines[0]));
            let bare = lines.iter().map(|line| line.replacen(&start, "", 1)).collect();
            super::differences::rules::order(bare)
                .into_iter()
                .map(move |line| format!("{start}{line}"))
        })
        .collect()
}

fn call_of(line: &str) -> &str {
    line.split_once(": ").map_or(line, |(call, _)| call)
}

fn compare_answers(
    outcome: &mut Outcome,
    at: usize,
    step: &Step,
    theirs: &[String],
    ours: Vec<String>,
) {
    if theirs == ours {
        return;
    }
    if let Some(listed) = known::explain(step, theirs, &ours) {
        *outcome.listed.entry(listed.name).or_default() += 1;
        return;
    }
    let (step, theirs) = (step.clone(), theirs.to_vec());
    outcome.differences.push(Difference { at, step, theirs, ours });
}

/// Runs a script's steps on one side. Returns the script with the answers.
///
/// # Errors
/// A step is invalid.
pub async fn record(side: &mut ClusterClient, script: &Script) -> Result<Script, String> {
    let mut recorded = script.clone();
    for entry in &mut recorded.entries {
        entry.lines = side.run(&entry.step, REFERENCE, None).await?;
    }
    Ok(recorded)
}

/// Runs a recorded script on Holdfast alone.
///
/// # Errors
/// A step is invalid.
pub async fn replay(side: &mut ClusterClient, script: &Script) -> Result<Outcome, String> {
    let mut outcome = Outcome::default();
    for (nth, entry) in script.entries.iter().enumerate() {
        let ours = side.run(&entry.step, OURS, Some(entry.lines.len())).await?;
        compare_answers(&mut outcome, nth + 1, &entry.step, &entry.lines, ours);
    }
    Ok(outcome)
}
