//! A copy of etcd's data directory in memory, without the zeros that end its files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

pub const DATABASE: &str = "member/snap/db";

/// Files are cut at a multiple of this, which is the size of a page in etcd's database.
const BLOCK: usize = 4096;

/// The files of these short scenarios have no content beyond this offset. etcd preallocates 64 MB.
const CONTENT_MAX: u64 = 8 << 20;

/// The content of each file, by its path in the data directory.
#[derive(Clone)]
pub struct Files(pub BTreeMap<String, Vec<u8>>);

impl Files {
    pub fn read(data_dir: &Path) -> Files {
        let mut files = BTreeMap::new();
        for folder in ["member/snap", "member/wal"] {
            for file in fs::read_dir(data_dir.join(folder)).expect("etcd has run") {
                let file = file.expect("is listed");
                let mut bytes = Vec::new();
                let mut content = File::open(file.path()).expect("is there").take(CONTENT_MAX);
                content.read_to_end(&mut bytes).expect("is read");
                let last = bytes.chunks(BLOCK).rposition(|block| block != [0; BLOCK]);
                // One block of zeros stays, because it marks the end of a log.
                bytes.truncate(last.map_or(0, |last| (last + 2) * BLOCK));
                assert!((bytes.len() as u64) < CONTENT_MAX, "{file:?} is too long");
                files.insert(format!("{folder}/{}", file.file_name().display()), bytes);
            }
        }
        Files(files)
    }

    /// Replaces a data directory.
    pub fn write(&self, data_dir: &Path) {
        drop(fs::remove_dir_all(data_dir));
        for (name, bytes) in &self.0 {
            let path = data_dir.join(name);
            fs::create_dir_all(path.parent().expect("it is in a folder")).expect("is made");
            let mut file = File::create(path).expect("is made");
            file.write_all(bytes).expect("is written");
            if name.ends_with("db") {
                // Extends the file, because a database's page count may include pages that were
                // never written.
                file.set_len(CONTENT_MAX).expect("is extended");
            }
        }
    }

    /// Replaces etcd's database by an `older` one. If there is a snapshot, the newer database
    /// becomes its received but uninstalled file: a state that a kill seldom leaves by chance.
    /// Without a snapshot, the log has everything that the older database lacks.
    pub fn turn_back(&mut self, older: &[u8]) {
        let newer = self.0.insert(DATABASE.into(), older.to_vec()).expect("etcd has a database");
        let indexes = self.0.keys().filter_map(|name| name.strip_suffix(".snap")?.split_once('-'));
        if let Some(index) = indexes.map(|(_, index)| index.to_owned()).max() {
            self.0.insert(format!("member/snap/{index}.snap.db"), newer);
        }
    }

    pub fn json(&self) -> Value {
        self.0.iter().map(|(name, bytes)| (name.clone(), json!(STANDARD.encode(bytes)))).collect()
    }

    pub fn of_json(files: &Value) -> Files {
        let bytes = |text: &Value| STANDARD.decode(text.as_str()?).ok();
        let files = files.as_object().expect("files have names").iter();
        Files(files.map(|(name, text)| (name.clone(), bytes(text).expect("is base64"))).collect())
    }
}
