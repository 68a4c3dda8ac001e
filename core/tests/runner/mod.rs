//! Runs golden scripts: files below `tests/scripts` with commands and their expected output.
//!
//! The first comment of a script states the behaviour that it tests. Each line `> command` is
//! followed by the lines that the command prints. `UPDATE=1` rewrites these lines; check the
//! difference before you commit it.
//!
//! Leaves out the meaning of the commands, which the caller defines.
//!
//! Laws: each script runs in a new world. Each line is a comment (`# …`), empty, a command, or
//! below a command; any other line is an error in the script.

use std::fs;
use std::path::{Path, PathBuf};

/// What a command prints, or why it cannot be understood.
pub(crate) type Printed = Result<Vec<String>, String>;

/// Runs every script in `folders` and their subfolders, each with a fresh executor from `new`. Each
/// folder must contain a script, and there must be at least `least` scripts in total.
pub(crate) fn check<C: FnMut(&str) -> Printed>(
    folders: &[&str],
    least: usize,
    new: impl Fn() -> C,
) {
    let update = std::env::var_os("UPDATE").is_some();
    let paths = scripts(folders);
    assert!(paths.len() >= least, "only {} scripts are where they belong", paths.len());
    let mut wrong = Vec::new();
    for path in paths {
        let script = fs::read_to_string(&path).expect("a script is readable text");
        assert!(script.starts_with("# "), "{} begins with its claim", path.display());
        let printed = run(&script, &path, new());
        if printed != script && update {
            fs::write(&path, printed).expect("the tree is writable under UPDATE");
        } else if printed != script {
            wrong.push(difference(&path, &script, &printed));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn scripts(folders: &[&str]) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let mut paths = Vec::new();
    for folder in folders.iter().map(|folder| root.join(folder)) {
        let found = files_below(&folder);
        assert!(!found.is_empty(), "{} contains no script", folder.display());
        paths.extend(found);
    }
    paths.sort();
    paths
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("the folder of scripts exists");
    let paths = entries.map(|entry| entry.expect("a readable folder").path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// The script with every command's output replaced by what it prints now.
fn run(script: &str, path: &Path, mut command: impl FnMut(&str) -> Printed) -> String {
    let mut out = String::new();
    let mut in_output = false;
    for line in script.lines() {
        if let Some(words) = line.strip_prefix("> ") {
            in_output = true;
            out.push_str(&format!("{line}\n"));
            let printed =
                command(words).unwrap_or_else(|why| panic!("{}: `{words}`: {why}", path.display()));
            out.extend(printed.iter().map(|line| format!("{line}\n")));
        } else if line.is_empty() || line.starts_with("# ") {
            in_output = false;
            out.push_str(&format!("{line}\n"));
        } else {
            assert!(in_output, "{}: `{line}` is no output of a command", path.display());
        }
    }
    out
}

/// The first line in which the expected and the printed text differ.
fn difference(path: &Path, expected: &str, printed: &str) -> String {
    let (mut expected, mut printed) = (expected.lines(), printed.lines());
    let mut number = 0;
    loop {
        number += 1;
        let (wanted, got) = (expected.next(), printed.next());
        if wanted != got || wanted.is_none() {
            let text = |line: Option<&str>| line.unwrap_or("the end").to_owned();
            let (wanted, got) = (text(wanted), text(got));
            return format!("{}:{number}\n  expected {wanted}\n  printed  {got}", path.display());
        }
    }
}
