//! The commands `defrag` and `migrate`, which change nothing. Holdfast's files need neither, but
//! scripts for etcd call them on stopped members.

use std::path::Path;

use holdfast_host::datadir::layout::{Layout, SUPERBLOCK};

use super::Failure;
use super::command::Migrate;

/// Explains that no defragmentation is needed.
pub fn defrag(data_dir: &Path) -> Result<String, Failure> {
    check(data_dir)?;
    let place = data_dir.display();
    Ok(format!("{place} needs no defragmentation: a running member gives back space by itself\n"))
}

/// Explains that the directory can be used as it is.
pub fn migrate(order: &Migrate) -> Result<String, Failure> {
    let version = order.target_version.split_once('.');
    let version =
        version.and_then(|(major, minor)| Some((major.parse().ok()?, minor.parse().ok()?)));
    match version {
        Some((3_u32, minor)) if (5..=7_u32).contains(&minor) => {}
        Some((3, 0..5)) => {
            return Err("target version \"3.5\" is the lowest one".to_owned().into());
        }
        _ => {
            let given = &order.target_version;
            let sentence = format!("wrong target version {given:?}: use 3.5, 3.6 or 3.7");
            return Err(sentence.into());
        }
    }
    check(&order.data_dir)?;
    let place = order.data_dir.display();
    Ok(format!("{place} needs no migration: its format does not depend on etcd's version\n"))
}

/// Checks that the directory holds a member of Holdfast.
fn check(data_dir: &Path) -> Result<(), Failure> {
    let place = data_dir.display();
    let layout = Layout::of(data_dir);
    if [&layout.member, &layout.side].iter().any(|folder| folder.join(SUPERBLOCK).exists()) {
        return Ok(());
    }
    let sentence = match layout.has_data_of_etcd()? {
        true => format!("{place} holds the data of etcd: use etcd's own etcdutl for it"),
        false => format!("{place} holds no data of a member: check --data-dir"),
    };
    Err(sentence.into())
}
