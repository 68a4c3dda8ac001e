//! The random scenarios on real etcds that a developer has asked for, and the files that record them.
//!
//! | variable | meaning |
//! |---|---|
//! | `TEST_ETCD_FOLDERS` | folders with the program `etcd`, separated by `:` |
//! | `TEST_ETCD_SEEDS` | the seeds for each of them; the default is `0..10` |
//! | `TEST_ETCD_RECORD` | a folder that gets the recordings |

use std::env;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

/// One random scenario on one release of etcd.
pub struct Trial {
    /// The folder with etcd's programs.
    pub folder: PathBuf,
    /// Such as `3.5.16`.
    pub version: String,
    pub seed: u64,
}

impl Trial {
    /// One trial for each combination of seed and folder. The error is the reason to skip the test.
    pub fn wanted() -> Result<Vec<Trial>, &'static str> {
        let folders = env::var_os("TEST_ETCD_FOLDERS");
        let folders = folders.ok_or("TEST_ETCD_FOLDERS names no folders with etcd")?;
        let seeds = env::var("TEST_ETCD_SEEDS").unwrap_or_else(|_| "0..10".into());
        let ends =
            seeds.split_once("..").and_then(|(from, to)| from.parse().ok().zip(to.parse().ok()));
        let ends = ends.filter(|(from, to): &(u64, u64)| from < to);
        let (from, to) = ends.expect("TEST_ETCD_SEEDS is a range such as 0..10");
        let etcds = Vec::from_iter(env::split_paths(&folders).map(|it| (version(&it), it)));
        let trials = |seed| {
            etcds.iter().cloned().map(move |(version, folder)| Trial { folder, version, seed })
        };
        Ok((from..to).flat_map(trials).collect())
    }

    pub fn name(&self) -> String {
        format!("{}-seed-{}", self.version, self.seed)
    }

    /// Writes a compressed recording, if a folder for recordings is set.
    pub fn record(&self, extension: &str, content: impl FnOnce() -> Vec<u8>) {
        let Some(folder) = env::var_os("TEST_ETCD_RECORD") else { return };
        let file = File::create(Path::new(&folder).join(format!("{}.{extension}", self.name())));
        let mut file = GzEncoder::new(file.expect("the folder is writable"), Compression::best());
        file.write_all(&content()).and_then(|()| file.finish()).expect("the disk works");
    }
}

/// The content of a compressed file, such as one that [`Trial::record`] has written.
pub fn gunzip(path: &Path) -> Vec<u8> {
    let (packed, mut content) = (fs::read(path).expect("it is readable"), Vec::new());
    GzDecoder::new(&packed[..]).read_to_end(&mut content).expect("it is compressed");
    content
}

fn version(folder: &Path) -> String {
    let text = crate::harness::version(&folder.join("etcd"));
    let number = text.split([' ', ';']).nth(2);
    number.unwrap_or_else(|| panic!("{}/etcd does not run", folder.display())).to_owned()
}
