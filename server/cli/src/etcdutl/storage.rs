//! The commands `defrag` and `migrate`, which change nothing. Holdfast's files need neither, but
//! scripts for etcd call them on stopped members.

use holdfast_datadir::datadir::check_has_member;
use holdfast_settings::log_options::Format;
use holdfast_telemetry::logging::report_step;

use super::Failure;
use super::line::Line;

/// Explains that no defragmentation is needed. Also logs the message of etcdutl for which scripts
/// wait.
pub(super) fn defrag(line: &Line) -> Result<String, Failure> {
    line.require(&["data-dir"])?;
    let data_dir = line.path("data-dir");
    check_has_member(data_dir)?;
    let path = data_dir.to_string_lossy();
    report_step(Format::Console, "finished defragmenting directory", &[("path", &path)]);
    let place = data_dir.display();
    Ok(format!("{place} needs no defragmentation: a running member gives back space by itself\n"))
}

/// Explains that the directory can be used as it is.
pub(super) fn migrate(line: &Line) -> Result<String, Failure> {
    line.require(&["data-dir", "target-version"])?;
    let (data_dir, given) = (line.path("data-dir"), line.flags.text("target-version"));
    let version = given.split_once('.');
    let version =
        version.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    match version {
        Some((3_u32, minor)) if (5..=7_u32).contains(&minor) => {}
        Some((3, 0..5)) => {
            return Err(Failure::of_line("target version \"3.5\" is the lowest one"));
        }
        _ => {
            let sentence = format!("wrong target version {given:?}: use 3.5, 3.6 or 3.7");
            return Err(Failure::of_line(sentence));
        }
    }
    check_has_member(data_dir)?;
    let place = data_dir.display();
    Ok(format!("{place} needs no migration: its format does not depend on etcd's version\n"))
}
