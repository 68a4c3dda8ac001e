//! Runs the golden scripts under `tests/scripts/http2`. Each shows one behaviour of a connection,
//! and begins with a comment that states it. `UPDATE=1 cargo test -p holdfast-net golden` rewrites
//! the expected output. Check the difference before you commit it.
//!
//! A script is a sequence of commands. Each is a line `> command`, followed by the lines that it
//! prints. Commands that are joined by `;` arrive as one read. The commands are:
//!
//! ```text
//! client [streams=N] [output=N] [cancels=N] [idle=N] [header=N] [unsent=N] ..
//!                                 a new connection that has sent its preface
//! connect                         a new connection that has sent nothing
//! settings [window=N] [frame=N] [table=N] [push=N] [ack]
//! headers N PATH [end] [open] [plain] [NAME=VALUE ..]
//!                                 `plain`: without gRPC's fields; `open`: CONTINUATION follows
//! trailers N [NAME=VALUE ..]      more N HEX [end]        a CONTINUATION
//! data N "TEXT" [end]             a message               bytes N HEX [end]       any DATA
//! zeros N BYTES [end]             a message of zeros      none N [end]            empty DATA
//! gzip N "TEXT" [end]             a compressed message    gzip-zeros N BYTES [end]
//! ping HEX [ack]    window N BY    reset N    goaway    priority N ON    raw HEX
//! reply C "TEXT" [last]    bulk C BYTES [last]    close C CODE [TEXT]     answers call C
//! at TIME           sets the clock (1s, 20ms)             drain           hang-up
//! blocked           the socket takes nothing              flowing         it takes everything
//! takes N           a blocked socket takes N bytes
//! ```
//!
//! A command with `xN` behind it runs N times. Frames of the server print as `→`, events as `call`,
//! `message`, `half-closed`, `cancelled` and `writable`.

mod script;

use std::fs;
use std::path::{Path, PathBuf};

use script::World;

#[test]
fn golden_scripts_print_their_expected_output() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts/http2");
    let entries = fs::read_dir(&folder).expect("the folder of scripts exists");
    let mut scripts: Vec<PathBuf> =
        entries.map(|entry| entry.expect("a readable folder").path()).collect();
    scripts.sort();
    assert!(scripts.len() >= 8, "the scripts are where they belong");
    let update = std::env::var_os("UPDATE").is_some();
    let mut wrong = Vec::new();
    for path in scripts {
        let script = fs::read_to_string(&path).expect("a script is readable text");
        assert!(script.starts_with("# "), "{} begins with its claim", path.display());
        let printed = run(&script, &path);
        if printed != script && update {
            fs::write(&path, printed).expect("the tree is writable under UPDATE");
        } else if printed != script {
            wrong.push(difference(&path, &script, &printed));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Runs a script. Returns it with the new output of every command.
fn run(script: &str, path: &Path) -> String {
    let mut world = World::new();
    let mut out = String::new();
    for line in script.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            out.push_str(&format!("{line}\n"));
            let printed = world
                .command(command)
                .unwrap_or_else(|why| panic!("{}: `{command}`: {why}", path.display()));
            out.extend(printed.iter().map(|line| format!("  {line}\n")));
        } else if line.is_empty() || line.starts_with('#') {
            out.push_str(&format!("{line}\n"));
        } else {
            assert!(line.starts_with("  "), "{}: `{line}` is no output", path.display());
        }
    }
    out
}

fn difference(path: &Path, expected: &str, printed: &str) -> String {
    let mut lines = expected.lines().zip(printed.lines()).enumerate();
    let first = lines.find(|(_, (expected, printed))| expected != printed);
    let (number, (expected, printed)) = first.unwrap_or((0, ("a shorter text", "a longer text")));
    let place = path.display();
    format!("{place}:{}\n  expected {expected}\n  printed  {printed}", number + 1)
}
