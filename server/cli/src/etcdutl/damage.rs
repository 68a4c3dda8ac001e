//! The commands `check` and `salvage`, which etcdutl does not have: their output and exit codes.

use std::io::{self, BufWriter, Write};

use holdfast_datadir::restore::{self, Accepted, Verdict};

use super::Failure;
use super::line::Line;
use crate::ctl::print::Format;

/// The exit code for damage that costs no data.
const REDUNDANT: i32 = 2;

/// The exit code for data that is lost, or cannot be used.
const LACKING: i32 = 3;

/// Prints the report. Returns no further text.
pub(super) fn check(line: &Line) -> Result<String, Failure> {
    let data_dir = line.one_operand("check")?;
    require_text(line.own_form()?)?;
    let (verdict, report) = restore::check_member(data_dir)?;
    print(|out| out.write_all(report.as_bytes()))?;
    match verdict {
        Verdict::Whole => Ok(String::new()),
        Verdict::Redundant => Err(reported(REDUNDANT)),
        Verdict::Lacking => Err(reported(LACKING)),
    }
}

/// Writes the snapshot, and prints the report, which may be too long for memory. Returns no further text.
pub(super) fn salvage(line: &Line) -> Result<String, Failure> {
    let (data_dir, output) = (line.one_operand("salvage")?, line.path("output"));
    require_text(line.own_form()?)?;
    let [doubtful_keys, no_auth] =
        ["keep-doubtful", "without-auth"].map(|it| line.flags.switch(it));
    let salvaged = restore::salvage_member(data_dir, output, Accepted { doubtful_keys, no_auth })?;
    print(|out| salvaged.report(output, out))?;
    if salvaged.is_complete() { Ok(String::new()) } else { Err(reported(LACKING)) }
}

fn reported(code: i32) -> Failure {
    Failure { code, sentence: String::new() }
}

fn require_text(form: Format) -> Result<(), Failure> {
    match form {
        Format::Simple => Ok(()),
        _ => Err(Failure::of_line("this command prints only text: leave out --write-out")),
    }
}

/// A closed standard output is no error, because its reader has read enough.
fn print(report: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), Failure> {
    let mut out = BufWriter::new(io::stdout().lock());
    match report(&mut out).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(format!("cannot print the report: {error}").into())
        }
        _ => Ok(()),
    }
}
