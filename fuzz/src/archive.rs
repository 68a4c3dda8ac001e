//! Parses damaged objects of an archive, and any text as the name of an object.

use bytes::Bytes;
use holdfast_archive::log_object::{Dated, Link, LogObject, fuzz_log_object};
use holdfast_archive::name::{Name, Owner};
use holdfast_archive::time::Time;
use holdfast_core::entry::{Entry, EntryKind};
use holdfast_core::id::{ClusterId, Position};

use crate::patch::patched;

/// Parses a log object that the input has damaged, then the input itself as an object's name.
pub fn archive(data: &[u8]) {
    let mut files = vec![log_object()];
    patched(&mut files, data);
    files.into_iter().for_each(fuzz_log_object);
    if let Ok(text) = str::from_utf8(data) {
        let names = [
            Name::parse(text).map(|name| name.to_string()),
            Owner::parse(text).map(|owner| owner.to_string()),
        ];
        names.into_iter().flatten().for_each(|name| assert_eq!(name, text));
    }
}

/// Three entries of different sizes.
fn log_object() -> Vec<u8> {
    let entries = (5..8).map(|index| {
        let data = Bytes::from(vec![7; index as usize * 9 - 45]);
        let entry = Entry { at: Position::new(index, 2), kind: EntryKind::Normal, data };
        Dated { entry, time: Time(index) }
    });
    let (cluster, before) = (ClusterId(1), Position::new(4, 2));
    LogObject { cluster, before, link: Link::Unknown, entries: entries.collect() }.encode().to_vec()
}
