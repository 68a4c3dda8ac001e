//! Runs one target, and reads the result from libFuzzer's log.
//!
//! Worked example: the line `#9000 DONE cov: 812 ft: 2100 corp: 95/4Kb` says that 9,000 inputs have
//! reached 812 edges of the code, and that 95 of these inputs are worth keeping.

use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// An input fails if it takes more seconds or more megabytes.
const LIMITS: [&str; 2] = ["-timeout=60", "-rss_limit_mb=2048"];
/// How many lines of the log a failure shows.
const EXCERPT_LINES: usize = 4;

/// One run of one target.
pub(crate) struct Session<'a> {
    pub(crate) target: &'a str,
    pub(crate) program: PathBuf,
    /// The committed inputs.
    pub(crate) corpus: PathBuf,
    /// The folder for new inputs, failing inputs and logs.
    pub(crate) folder: &'a Path,
}

/// The numbers in a status line of libFuzzer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Totals {
    runs: u64,
    edges: u64,
    features: u64,
    inputs: u64,
}

impl fmt::Display for Totals {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Totals { runs, edges, features, inputs } = self;
        write!(out, "{runs:>12}{edges:>8}{features:>10}{inputs:>8}")
    }
}

impl Session<'_> {
    pub(crate) fn run(&self, seconds: u32) -> Result<Totals, String> {
        let found = self.folder.join("found").join(self.target);
        let failures = self.folder.join("failures");
        let logs = self.folder.join("logs");
        for folder in [&found, &failures, &logs] {
            fs::create_dir_all(folder).map_err(at(folder))?;
        }
        let log_path = logs.join(format!("{}.log", self.target));
        let mut prefix = OsString::from("-artifact_prefix=");
        prefix.push(failures.join(format!("{}-", self.target)));
        let status = Command::new(&self.program)
            .args(LIMITS)
            .arg(format!("-max_total_time={seconds}"))
            .arg(prefix)
            // libFuzzer writes only to the first folder.
            .args([&found, &self.corpus])
            .stdout(Stdio::null())
            .stderr(File::create(&log_path).map_err(at(&log_path))?)
            .status()
            .map_err(at(&self.program))?;
        let log = fs::read(&log_path).map_err(at(&log_path))?;
        let log = String::from_utf8_lossy(&log);
        let result = match status.success() {
            true => totals(&log),
            false => Err(format!("{status}{}", self.failure(&log))),
        };
        result.map_err(|why| format!("{why}\n  log: {}", log_path.display()))
    }

    /// What the log says about a failure, and how to repeat the failure.
    fn failure(&self, log: &str) -> String {
        let is_start = |line: &str| line.contains("panicked at") || line.contains("ERROR");
        let excerpt = log.lines().skip_while(|line| !is_start(line)).take(EXCERPT_LINES);
        let mut text: String = excerpt.map(|line| format!("\n  | {line:.300}")).collect();
        // libFuzzer also saves slow inputs that do not fail, so the last input counts.
        let saved = log.lines().rev().find_map(|line| line.split_once("Test unit written to "));
        if let Some((_, input)) = saved.filter(|(_, input)| !input.contains("-slow-unit-")) {
            let (program, limits) = (quoted(&self.program.to_string_lossy()), LIMITS.join(" "));
            text += &format!("\n  input: {input}\n  repeat: {program} {limits} {}", quoted(input));
        }
        text
    }
}

/// The totals of a run that has ended without a failing input.
fn totals(log: &str) -> Result<Totals, String> {
    let (Some(start), Some(end)) = (status_line(log, "INITED"), status_line(log, "DONE")) else {
        return Err("libFuzzer has reported no totals with coverage".to_owned());
    };
    if end.runs <= start.runs {
        return Err("the time was over before the first new input; raise --seconds".to_owned());
    }
    Ok(end)
}

fn status_line(log: &str, event: &str) -> Option<Totals> {
    let line = log.lines().rfind(|line| line.split_whitespace().nth(1) == Some(event))?;
    let after = |label| line.split_once(label)?.1.split(['/', ' ', '\t']).next()?.parse().ok();
    Some(Totals {
        runs: after("#")?,
        edges: after("cov: ")?,
        features: after("ft: ")?,
        inputs: after("corp: ")?,
    })
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

fn at(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |cause| format!("{}: {cause}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: &str = "#9\tINITED cov: 700 ft: 900 corp: 8/120b exec/s: 0 rss: 30Mb\n";

    #[test]
    fn the_totals_come_from_the_last_status_line() {
        let log = format!("{START}#9000\tDONE   cov: 812 ft: 2100 corp: 95/4Kb lim: 4 rss: 31Mb\n");
        assert_eq!(totals(&log), Ok(Totals { runs: 9000, edges: 812, features: 2100, inputs: 95 }));
    }

    #[test]
    fn a_run_without_new_inputs_or_without_coverage_fails() {
        let only_the_corpus = format!("{START}{}", START.replace("INITED", "DONE"));
        assert!(totals(&only_the_corpus).is_err_and(|why| why.contains("raise --seconds")));
        for log in ["", START, "#2\tINITED exec/s: 0\n#900\tDONE   corp: 1/1b exec/s: 0\n"] {
            assert!(totals(log).is_err_and(|why| why.contains("no totals")), "{log}");
        }
    }

    #[test]
    fn a_failure_names_its_input_and_the_command_that_repeats_it() {
        let (program, folder) = (PathBuf::from("it's/wire"), Path::new(""));
        let session = Session { target: "wire", program, corpus: PathBuf::new(), folder };
        let slow = "artifact_prefix='wire-'; Test unit written to wire-slow-unit-1\n";
        assert_eq!(session.failure(slow), "");
        let log = format!(
            "{slow}thread 'a' panicked at a.rs:1:1:\nlaw 2\n\n\nTest unit written to wire-crash-2\n"
        );
        let text = session.failure(&log);
        assert!(text.contains("| law 2") && text.contains("input: wire-crash-2"), "{text}");
        let repeat = r"repeat: 'it'\''s/wire' -timeout=60 -rss_limit_mb=2048 'wire-crash-2'";
        assert!(text.ends_with(repeat), "{text}");
    }

    #[test]
    fn a_program_that_fails_or_runs_nothing_fails_the_target() {
        let folder = tempfile::tempdir().expect("a folder");
        for (program, why) in [("false", "exit status: 1"), ("true", "no totals")] {
            let (program, corpus) = (program.into(), PathBuf::new());
            let session = Session { target: "wire", program, corpus, folder: folder.path() };
            let error = session.run(1).expect_err("it is no fuzzer");
            assert!(error.contains(why) && error.ends_with("logs/wire.log"), "{error}");
        }
    }
}
