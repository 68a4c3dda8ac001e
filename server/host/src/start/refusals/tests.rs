//! Tests a table of the causes for which a lone member's start is refused, and the decisions that follow.

use std::io;
use std::sync::Arc;

use holdfast_core::store::Fault;
use holdfast_core::time::Instant;
use holdfast_member::driver::recovery::{boot, has_lost_identity};
use holdfast_settings::config::Command;
use holdfast_storage::disk::{Disk, DiskOp, DiskSpace, Done, FileName, Image, MemoryDisk};
use holdfast_storage::wal::WalOptions;
use holdfast_tls::MemberTls;

use super::*;
use crate::start::join::founder;
use crate::start::member_config;

/// What the start does by itself after a refusal.
#[derive(Debug, PartialEq)]
struct Decisions {
    asks_archive: bool,
    takes_new_id: bool,
}

const NOTHING: Decisions = Decisions { asks_archive: false, takes_new_id: false };
const ARCHIVE: Decisions = Decisions { asks_archive: true, ..NOTHING };
const NEW_ID: Decisions = Decisions { takes_new_id: true, ..NOTHING };
const BOTH: Decisions = Decisions { asks_archive: true, takes_new_id: true };

enum Cause {
    /// Writes a newer format version into the files whose names contain the string. The other
    /// fields are the checksum's offset, the version's offset, and the checksummed range.
    Newer(&'static str, usize, usize, std::ops::Range<usize>),
    Zeroed(&'static [&'static str]),
    OtherMember,
    Errno(i32),
}

#[test]
fn decisions_and_advice_follow_from_the_cause_and_not_from_its_wording() {
    let (salvage, no_advice) = (Some("util salvage"), None);
    let table = [
        (Cause::Newer("superblock", 12, 8, 0..4096), NOTHING, no_advice),
        (Cause::Newer(".manifest", 4092, 8, 0..4092), NOTHING, no_advice),
        (Cause::Newer("wal/end", 8, 12, 12..64), NOTHING, no_advice),
        (Cause::Newer("1.seg", 8, 12, 12..96), NOTHING, no_advice),
        (Cause::OtherMember, NOTHING, no_advice),
        (Cause::Zeroed(&[".pages"]), NOTHING, salvage),
        (Cause::Zeroed(&[".manifest"]), NOTHING, salvage),
        (Cause::Zeroed(&[".seg"]), ARCHIVE, salvage),
        (Cause::Zeroed(&["wal/"]), BOTH, salvage),
        (Cause::Zeroed(&["superblock", "wal/end"]), NEW_ID, salvage),
        (Cause::Errno(5), NOTHING, Some("replace the disk")),
        (Cause::Errno(13), NOTHING, Some("the permissions")),
        (Cause::Errno(24), NOTHING, Some("the limits")),
        (Cause::Errno(28), NOTHING, Some("Free some space")),
    ];
    let Ok(Command::Run(config)) = Config::parse(&["--data-dir=data".to_owned()], &[]) else {
        panic!("the flag is valid")
    };
    for (cause, decisions, words) in table {
        let fault = refusal(&config, &cause);
        assert!(fault.what.starts_with("cannot "), "{fault}");
        let misleading = "this program reads no copy of the superblock (os error 13): add it again";
        let reworded =
            Fault { what: "recover the log".into(), cause: misleading.into(), ..fault.clone() };
        for said in [&fault, &reworded] {
            let (asks_archive, takes_new_id) =
                (Wal::refuses_content(said), has_lost_identity(said));
            assert_eq!(Decisions { asks_archive, takes_new_id }, decisions, "{fault}");
        }
        let advice = advice(fault.kind, &config, None);
        let has = |words| advice.as_ref().is_some_and(|advice| advice.contains(words));
        assert!(words.map_or(advice.is_none(), has), "{fault}: {advice:?}");
        assert_eq!(has("member replace"), words == salvage, "{fault}: {advice:?}");
        assert_eq!(has("permissions"), matches!(cause, Cause::Errno(13 | 24)), "{advice:?}");
    }
}

fn refusal(config: &Config, cause: &Cause) -> Fault {
    let disk = Arc::new(MemoryDisk::new());
    let tls = MemberTls { clients: None, peers: None };
    let mut start =
        member_config(config, &*disk, founder(config), tls, None).expect("is valid").boot;
    start.wal = WalOptions { segment_bytes: 64 << 10, reserve_bytes: 0, ..start.wal };
    boot(disk.clone(), &start, Instant(0)).expect("a first start succeeds");
    let (mut image, mut errno) = (disk.image(), None);
    match cause {
        Cause::Newer(name, crc_at, format_at, covered) => {
            let blocks = files(&mut image, &[name]).into_iter().flat_map(|it| it.chunks_mut(4096));
            for block in blocks.take(2) {
                block[*format_at] = 9;
                block[*crc_at..][..4].fill(0);
                let crc = crc32fast::hash(&block[covered.clone()]);
                block[*crc_at..][..4].copy_from_slice(&crc.to_le_bytes());
            }
        }
        Cause::Zeroed(names) => files(&mut image, names).into_iter().for_each(|it| it.fill(0)),
        Cause::OtherMember => start.member.0 += 1,
        Cause::Errno(number) => errno = Some(*number),
    }
    let disk = Arc::new(Failing { disk: MemoryDisk::from_image(image), errno });
    boot(disk, &start, Instant(0)).err().expect("the start is refused")
}

fn files<'a>(image: &'a mut Image, names: &[&str]) -> Vec<&'a mut Vec<u8>> {
    let named = image.iter_mut().filter(|(file, _)| names.iter().any(|it| file.0.contains(it)));
    named.map(|(_, bytes)| bytes).collect()
}

struct Failing {
    disk: MemoryDisk,
    errno: Option<i32>,
}

impl Disk for Failing {
    fn list(&self, folder: &str) -> io::Result<Vec<(FileName, u64)>> {
        self.disk.list(folder)
    }

    fn read(&self, file: &FileName, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.disk.read(file, offset, into)
    }

    fn perform(&self, op: DiskOp) -> io::Result<Done> {
        self.errno.map(io::Error::from_raw_os_error).map_or_else(|| self.disk.perform(op), Err)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.disk.space()
    }
}
