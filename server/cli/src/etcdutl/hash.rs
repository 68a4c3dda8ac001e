//! The command `hashkv`: the hash that `etcdctl endpoint hashkv` shows for a running member.

use holdfast_datadir::restore::open_snapshot;
use holdfast_etcdfile::{Database, Error};

use super::Failure;
use super::line::Line;
use super::print::{Field, print};

pub(super) fn run(line: &Line) -> Result<String, Failure> {
    let filename = line.one_operand("hashkv").map_err(|failure| failure.sentence)?;
    let (revision, form) = (line.flags.number("rev"), line.form()?);
    let file = open_snapshot(filename)?;
    let damaged = |error: Error| Failure::from(format!("{}: {error}", filename.display()));
    let database = Database::open(&file).map_err(damaged)?;
    let state = database.state().map_err(damaged)?;
    let newest = database.newest_revision(&state).map_err(damaged)?;
    let compacted = state.scheduled_compaction.max(state.finished_compaction).unwrap_or(-1);
    if revision > newest {
        return Err("mvcc: required revision is a future revision".to_owned().into());
    }
    if revision > 0 && revision < compacted {
        return Err("mvcc: required revision has been compacted".to_owned().into());
    }
    let revision = if revision == 0 { newest } else { revision };
    let hash = database.hash_kv(revision, compacted).map_err(damaged)?;
    let field = |title, name, key, value: i64| Field {
        title,
        name,
        key,
        text: value.to_string(),
        value: value.into(),
    };
    let fields = [
        field("HASH", "Hash", "hash", hash.into()),
        field("HASH REVISION", "Hash revision", "hashRevision", revision),
        field("COMPACT REVISION", "Compact revision", "compactRevision", compacted),
    ];
    print(&fields, form)
}
