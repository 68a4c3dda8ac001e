//! Valid bytes that our own code makes. Patches damage them, and they are the first inputs of each
//! corpus.
//!
//! They are deterministic, so an input has the same effect on every machine, as long as the formats
//! do not change.

use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use holdfast_core::api::alarm::AlarmOp;
use holdfast_core::api::audit::Audit;
use holdfast_core::api::auth::{AuthOp, Permission};
use holdfast_core::api::request::{
    Compare, CompareResult, CompareTarget, DeleteRange, Identity, KeyRange, LeaseNote, Op, Put,
    Txn, TxnOp,
};
use holdfast_core::api::response::{AlarmKind, Member};
use holdfast_core::entry::command::Command;
use holdfast_core::entry::{Entry, EntryKind, codec};
use holdfast_core::id::{
    ClusterId, Incarnation, Index, LeaseId, MemberId, Position, RequestId, RevSub, Term,
};
use holdfast_core::limits::Limits;
use holdfast_core::machine::{Applied, Machine, genesis};
use holdfast_core::message::{
    LeaseAnswer, LeaseAsk, LeaseOutcome, Message, RaftKind, RaftMessage, SnapshotMeta, Transfer,
};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::View;
use holdfast_net::peer::encode_frame;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_storage::disk::{Disk, Image, MemoryDisk};
use holdfast_storage::engine::{Engine, EngineIdentity, EngineOptions, Sizes};
use holdfast_storage::tree::Tree;
use prost::Message as _;

use crate::wal::RAW;
pub use crate::wal::log;

/// The cluster and the member whose data the checkpoints contain.
pub(crate) const IDENTITY: EngineIdentity =
    EngineIdentity { cluster: ClusterId(1), member: MemberId(1) };

/// The number of variants of each kind of valid bytes.
const VARIANTS: u8 = 2;

/// The committed seeds of a target, with their names.
pub fn corpus(target: &str) -> Vec<(&'static str, Vec<u8>)> {
    match target {
        "wal_replay" => vec![
            ("whole", vec![0]),
            ("whole_two_segments", vec![1]),
            ("flipped_header", vec![0, 0, 0, 0x10, 0, 0, 1]),
            ("flipped_tail", vec![1, 1, 0, 0x70, 0, 0, 0x80]),
            ("lost_block", vec![1, 0, 0, 0x70, 0, 2, 0]),
            ("cut_file", vec![1, 1, 0, 0x70, 0, 3, 0]),
            ("stale_block", vec![1, 0, 0, 0x60, 0, 4, 7]),
            ("forged_flags", vec![2, 2, 18, 0, 0, 1, 1]),
            ("inspected", vec![5, 0, 0xa0, 0x70, 0, 0, 1]),
            ("raw", vec![RAW, b'H', b'F', 0, 1, 2, 3]),
        ],
        "checkpoint" => vec![
            ("whole", vec![0]),
            ("larger", vec![1]),
            ("flipped_page", vec![1, 1, 0x40, 1, 0, 0, 1]),
            ("flipped_superblock", vec![0, 3, 8, 0, 0, 0, 1]),
            ("cut_values", vec![1, 2, 0, 8, 0, 3, 0]),
        ],
        "transfer" => vec![
            ("whole", vec![0]),
            ("larger", vec![1]),
            ("lossy", vec![1, 0, 2, 0, 1, 0, 2]),
            ("lying", vec![1, 0x13, 0, 0x24, 0, 0x34, 0x14]),
        ],
        "page" => vec![
            ("leaf", vec![0]),
            ("branches", vec![1]),
            ("count", vec![0, 0, 10, 0, 0, 1, 200]),
            ("heap", vec![0, 0, 14, 0, 0, 5, 40]),
            ("level", vec![1, 0, 9, 0, 0, 1, 3]),
        ],
        "bolt" => vec![
            ("made_by_bbolt", vec![0]),
            ("ours", vec![1]),
            // These patches damage the page number of the root bucket, and the number of pages.
            ("root", vec![0, 0, 32, 0, 0, 1, 9, 0, 32, 4, 0, 1, 9]),
            ("pages", vec![1, 0, 56, 0, 0, 5, 9, 0, 56, 16, 0, 5, 9]),
        ],
        "archive" => vec![
            ("whole", vec![]),
            ("length", vec![0, 57, 0, 0, 5, 9]),
            ("count", vec![0, 12, 0, 0, 5, 200]),
            ("name", b"log/00000000000000000009-t1-r5-20261224T080000.250Z-from-7.log".to_vec()),
        ],
        "entry_codec" => vec![
            ("empty", Vec::new()),
            ("put", codec::encode_entry(&commands()[..1]).to_vec()),
            ("of_etcd", codec::encode_with_original(&commands()[0], b"x").expect("it fits").into()),
            ("all", codec::encode_entry(&commands()).to_vec()),
        ],
        "peer_frame" => frames(),
        "wire" => requests(),
        "json" => objects(),
        "http2" => connections(),
        "node_inputs" => nodes(),
        "txn_vs_model" => programs(),
        "s3" => answers(),
        "etcd_log" => etcd_logs(),
        "etcd_peer" => crate::takeover::seeds(&commands()),
        "certificates" => certificates(),
        "kubernetes" => crate::kubernetes::seeds(),
        _ => Vec::new(),
    }
}

/// Seeds: a PEM file, a key of each kind in DER, and two subject alternative names. The corpus also
/// has chains with name constraints and policies, which were made with OpenSSL.
fn certificates() -> Vec<(&'static str, Vec<u8>)> {
    let der = |file: &[u8]| holdfast_tls::pem::Blocks::of(file).whole[0].contents().to_vec();
    vec![
        ("pem", include_bytes!("../../net/tls/src/tests/p521/ca.pem").to_vec()),
        ("rsa", der(include_bytes!("../../net/tls/src/tests/keys/rsa-1024.pem"))),
        ("p256", der(include_bytes!("../../net/tls/src/tests/keys/p256.pem"))),
        ("ed25519", der(include_bytes!("../../net/tls/src/tests/keys/ed25519.pem"))),
        ("mail", br#""a\"b"@example.org"#.to_vec()),
        ("uri", b"spiffe://u%41@[::1%25e]:1/a%20?b#c".to_vec()),
    ]
}

/// Requests as clients of the JSON gateway write them.
fn objects() -> Vec<(&'static str, Vec<u8>)> {
    let txn = r#"{"compare":[{"target":"MOD","key":"Zm9v","mod_revision":"7"}],"success":[{"request_txn":{"failure":
        [{"requestPut":{"key":"Zm9v","value":"-_8=","lease":7e1}}]}},{"request_range":{"key":"AA","rangeEnd":"AA"}}]}"#;
    let watch = r#"{"create_request":{"key":"YQ==","filters":["NOPUT",1],"start_revision":5,"prev_kv":true}}"#;
    let role =
        r#"{"name":"a\u00e9\n","perm":{"permType":"READWRITE","key":"YQ"},"unknown":[{"a":null}]}"#;
    let texts = [("txn", txn), ("watch", watch), ("role", role)];
    texts.map(|(name, text)| (name, text.as_bytes().to_vec())).to_vec()
}

/// Inputs for the target `s3`.
fn answers() -> Vec<(&'static str, Vec<u8>)> {
    let listing = "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>
        <Contents><Key>a&amp;b</Key></Contents><Contents><Key>a//b</Key></Contents></ListBucketResult>";
    let deleted =
        "<DeleteResult><Error><Key><![CDATA[a]]></Key><Code>Denied</Code></Error></DeleteResult>";
    let error =
        "<Error><Code>InvalidToken</Code><Message>the-token-of-the-session</Message></Error>";
    let session = "<Result><Credentials><SessionToken>a&#98;</SessionToken></Credentials></Result>";
    let role = "role-1\n";
    let tunnel = "HTTP/1.1 200 Connected\r\n\r\n";
    let variables = "http://ann:a%40b@proxy:3128\n.internal,10.0.0.0/16,[::1]:81,fd00::/8";
    let texts = [
        ("listing", listing),
        ("deleted", deleted),
        ("error", error),
        ("session", session),
        ("role", role),
        ("tunnel", tunnel),
        ("variables", variables),
    ];
    texts.map(|(name, text)| (name, text.as_bytes().to_vec())).to_vec()
}

/// Inputs for the target `etcd_log`.
fn etcd_logs() -> Vec<(&'static str, Vec<u8>)> {
    let store = r#"{"CurrentIndex":9,"Root":{"Children":{"0":{"Children":{"members":{"Children":{"a1":{"Children":
        {"raftAttributes":{"Value":"{\"isLearner\":true}"}}}}},"removed_members":{"Children":{"b2":{}}}}},
        "1":{"Children":{"a":{"Value":"v","ModifiedIndex":7,"ExpireTime":"2026-12-24T09:00:00.5+01:00"}}}}}}"#;
    let field = |tag: u8, text: &str| [vec![tag * 8 + 2, text.len() as u8], text.into()].concat();
    let v2 = |method: &str, path: &str, more: Vec<u8>| {
        [vec![0], field(2, method), field(3, path), more].concat()
    };
    let change = |kind: u8, json: &str| [vec![1, 0x10, kind, 0x18, 7], field(4, json)].concat();
    let keys = [
        Vec::new(),
        v2("PUT", "/1/a/b", vec![0x48, 10]),
        v2("POST", "/1/a", field(4, "v")),
        v2("SYNC", "", vec![0x78, 20]),
        v2("DELETE", "/1/a", vec![0x60, 1]),
        [vec![0], field(4, "\n\x01b\x12\x01c")].concat(),
    ];
    let members = [
        Vec::new(),
        change(3, r#"{"peerURLs":["http://p"],"isLearner":true}"#),
        change(0, r#"{"isPromote":true}"#),
        v2("PUT", "/0/members/7/attributes", field(4, r#"{"name":"one"}"#)),
        change(1, ""),
    ];
    // The entry 1@1, a snapshot up to 2@2, the commit of 2@2, and the entry 3@2.
    let snapshot = [
        Vec::<u8>::new(),
        vec![2, 0x10, 1, 0x18, 1],
        vec![5, 0x08, 2, 0x10, 2],
        vec![3, 0x08, 2, 0x18, 2],
        vec![2, 0x10, 2, 0x18, 3],
    ];
    let damaged = [Vec::new(), change(1, ""), vec![6, 0, 40, 0, 0, 0, 1]];
    let separator = crate::etcd::SEPARATOR;
    vec![
        ("store", store.as_bytes().to_vec()),
        ("keys", keys.join(&separator)),
        ("members", members.join(&separator)),
        ("snapshot", snapshot.join(&separator)),
        ("damaged", damaged.join(&separator)),
    ]
}

/// Programs for the target `node_inputs`.
fn nodes() -> Vec<(&'static str, Vec<u8>)> {
    // Lets two election timeouts pass. That takes many turns, because a turn counts at most one tick.
    let wait = [4, 20].repeat(22);
    // The bytes choose kind, sender, term, name, log, commit, its term, reject, hint, snapshot,
    // priority, context and entries.
    let bare = |kind: u8, term: u8, commit: u8, priority: u8| {
        [0, kind, 0, term, 0, 32, 32, commit, 32, 0, 32, 0, priority, 0, 0, 0]
    };
    let heartbeat = |commit: u8| bare(6, 9, commit, 0);
    let append_of =
        |term: u8| [0, 1, 0, 9, 0, 32, 32, 9, 32, 0, 32, 0, 0, 0, 0, 1, term, 0, 3, 2, 0, 5, 1, 1];
    let append = append_of(1);
    let put = [3, 4, 1, 1, 1];
    // The answer to a PreVote has the next term, and the answer to a RequestVote has the present
    // one.
    let elected = [&wait[..], &bare(12, 9, 32, 0), &[5, 9], &bare(4, 8, 32, 0), &[5, 9]].concat();
    vec![
        ("campaign", [&elected[..], &put, &put, &[5, 9], &wait].concat()),
        ("follower", [&heartbeat(32)[..], &append, &[5, 9], &heartbeat(9), &[6, 0]].concat()),
        ("lying_heartbeat", [&heartbeat(32)[..], &append, &[5, 9], &heartbeat(31)].concat()),
        ("entry_of_no_term", [&heartbeat(32)[..], &append_of(0), &[5, 9], &append].concat()),
        ("with_a_priority", [&heartbeat(32)[..], &bare(6, 9, 32, 64), &append].concat()),
        ("asked_to_hand_over", [&heartbeat(32)[..], &bare(13, 8, 32, 0), &append].concat()),
        // An Append, a TimeoutNow and a granted vote arrive before the appended entry is durable.
        ("unrequested_vote", [&append[..], &bare(8, 8, 32, 0), &bare(4, 8, 32, 0)].concat()),
        ("connections", [&[7, 1, 9, 9, 1, 0][..], &put, &[8, 0], &wait, &[9, 1], &put].concat()),
    ]
}

/// Programs for the target `txn_vs_model`.
fn programs() -> Vec<(&'static str, Vec<u8>)> {
    // The bytes choose kind, key, value, options, and the number of keys in a slice.
    let put = |key: u8, options: u8| [0, key, key, options, 0];
    let puts = [put(0, 0), put(1, 1), put(2, 0), put(0, 1), put(1, 0)].concat();
    let remove_all = [7, 0, 7, 1, 2];
    // Reads two of all keys, sorted by their values in descending order. Then reads all keys at an
    // older revision.
    let reads = [18, 0, 7, 5, 3, 2, 4, 18, 0, 7, 2, 0, 2];
    // One compare. If it holds: a put, a range and a delete. If not: another range.
    let txn = [10, 25, 0, 0, 0, 0, 1, 0, 3, 5, 1, 5, 0, 7, 0, 3, 1, 0, 1, 5, 0, 7, 0, 1];
    let nested = [10, 6, 4, 3, 0, 2, 2, 1, 4, 3, 0, 3, 3, 1, 0];
    let leases = [23, 1, 0, 0, 3, 1, 0x80, 1, 0, 0, 4, 1, 0x81, 1, 0, 25, 1, 0];
    let saved = [31, 1];
    // Later keys have smaller values. A range with a sort order, a limit and a filter must sort all
    // its results before the limit applies.
    let falling = [0, 0, 7, 0, 0, 0, 1, 6, 0, 0, 0, 2, 5, 0, 0, 0, 3, 4, 0, 0];
    let filtered = [18, 0, 7, 13, 3, 0, 4, 5, 1, 18, 0, 7, 0x41, 3, 0, 2, 18, 0, 7, 0x84, 1, 4, 1];
    vec![
        ("ranges", [&falling[..], &filtered, &remove_all, &falling, &filtered].concat()),
        ("puts", [&puts[..], &reads, &remove_all, &reads].concat()),
        ("transactions", [&puts[..], &txn, &nested, &txn, &reads].concat()),
        ("leases", [&leases[..], &puts, &leases, &reads].concat()),
        (
            "compacted",
            [&puts[..], &remove_all, &puts, &[22, 0, 3, 0, 29, 29], &reads, &txn].concat(),
        ),
        ("saved", [&puts[..], &saved, &txn, &reads, &remove_all, &saved, &reads, &puts].concat()),
    ]
}

/// Programs for the target `http2`.
fn connections() -> Vec<(&'static str, Vec<u8>)> {
    let put = |stream| [0, stream, 0, 0, 1, stream, 9, 1];
    let puts = [put(1), put(3), put(5)].concat();
    let answers = [4, 0, 1, 4, 0, 200, 4, 0, 0];
    let watch = [0, 1, 1, 0, 1, 1, 5, 0, 5, 0, 90, 5, 0, 90, 1, 1, 5, 1];
    let reset = [2, 3, 0, 1, 4, 0, 0, 0, 8];
    let gzip = [0, 1, 1, 0x10, 1, 1, 200, 2, 1, 1, 5, 0, 0, 3, 0, 0x10, 1, 3, 9, 3];
    vec![
        ("puts", [&puts[..], &answers].concat()),
        ("watch", [&watch[..], &[7, 2, 1, 7, 1, 90, 7, 3, 200], &reset].concat()),
        ("gzip", [&gzip[..], &[5, 0, 200, 5, 0, 2, 4, 1, 200, 7, 1, 200, 4, 0, 90]].concat()),
        ("small_windows", [&[7, 3, 0][..], &watch, &[5, 0, 30, 7, 2, 49, 7, 3, 90]].concat()),
        ("deadline", vec![0, 1, 0, 0x40, 1, 1, 3, 1, 6, 4, 6, 2]),
        ("drain", [&puts[..], &[7, 0, 0], &answers, &[6, 60, 6, 60]].concat()),
        ("continuation", vec![2, 1, 1, 1, 1, 0x83, 2, 9, 0, 1, 1, 0x86, 2, 9, 4, 1, 1, 0x84]),
        ("table", vec![2, 1, 5, 1, 8, 0x20, 0x40, 1, 97, 1, 98, 0xbe, 0x83]),
        ("ping_goaway", vec![2, 6, 0, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8, 2, 7, 0, 0, 8, 0, 0, 0, 0, 0]),
    ]
}

/// The files of a data folder after a checkpoint, with a few keys or with some hundred.
pub fn checkpoint(variant: u8) -> Image {
    static IMAGES: [OnceLock<Image>; VARIANTS as usize] = [OnceLock::new(), OnceLock::new()];
    let variant = usize::from(variant % VARIANTS);
    IMAGES[variant].get_or_init(|| make_checkpoint([3, 600][variant])).clone()
}

/// The files of member 2's data folder without any keys.
pub fn empty() -> &'static Image {
    static IMAGE: OnceLock<Image> = OnceLock::new();
    IMAGE.get_or_init(|| {
        let disk = Arc::new(MemoryDisk::new());
        drop(engine(disk.clone(), MemberId(2)));
        disk.image()
    })
}

pub(crate) fn members() -> [Member; 2] {
    [1, 2].map(|id| Member { id: MemberId(id), ..Member::default() })
}

/// An engine without any keys.
pub(crate) fn engine(disk: Arc<MemoryDisk>, member: MemberId) -> Engine {
    let identity = EngineIdentity { member, ..IDENTITY };
    let sizes = Sizes { changes_percent: 100, ..Sizes::default() };
    let options = EngineOptions { seed: 5, sizes, ..EngineOptions::default() };
    Engine::create(disk, identity, options, genesis(&members()), meta(Position::default()))
        .expect("an empty disk takes an engine")
}

/// The puts from this number on are saved in a change file.
const CHANGES_FROM: u64 = 550;

fn make_checkpoint(keys: u64) -> Image {
    let disk = Arc::new(MemoryDisk::new());
    let mut engine = engine(disk.clone(), MemberId(1));
    let mut machine = Machine::load(&Limits::default(), &engine);
    for n in 1..=keys {
        if n == CHANGES_FROM {
            drop(engine.publish());
            save(&mut engine, &disk);
        }
        let op = Op::Put(put(format!("/seed/{:03}", n * 7 % 400).into(), vec![n as u8; 40].into()));
        let command = Command::new(RequestId::default(), Identity::default(), op);
        let mut applied = Applied::default();
        machine
            .apply(Position::new(n, 1), &command, &mut engine, &mut applied)
            .expect("a memory disk works");
    }
    drop(engine.publish());
    save(&mut engine, &disk);
    disk.image()
}

/// Makes a checkpoint of the published state, and waits for its end.
pub(crate) fn save(engine: &mut Engine, disk: &MemoryDisk) {
    let (at, mut ops) = (engine.snapshot().mark().applied, Vec::new());
    assert!(engine.begin_checkpoint(meta(at), Reclaim::Nothing, &mut ops), "nothing else runs");
    while !ops.is_empty() {
        let (token, op) = ops.remove(0);
        engine.completed(token.number, disk.perform(op), &mut ops);
    }
}

fn meta(at: Position) -> SnapshotMeta {
    SnapshotMeta { at, voters: vec![MemberId(1), MemberId(2)], learners: Vec::new() }
}

/// The pages of a tree: one leaf, or several levels with some long keys and values.
pub fn pages(variant: u8) -> &'static [[u8; 4096]] {
    static PAGES: [OnceLock<Vec<[u8; 4096]>>; VARIANTS as usize] =
        [OnceLock::new(), OnceLock::new()];
    let variant = usize::from(variant % VARIANTS);
    PAGES[variant].get_or_init(|| make_pages([20, 400][variant]))
}

fn make_pages(keys: u32) -> Vec<[u8; 4096]> {
    let mut tree = Tree::new();
    for n in 0..keys {
        let mut key = format!("/page/{n:04}").into_bytes();
        let mut value = vec![n as u8; 20];
        if n % 100 == 99 {
            key.resize(700, b'k');
            value.resize(6000, 7);
        }
        tree.insert(&key, &value, n % 3 != 0);
    }
    let mut pages = Vec::new();
    let root = tree.publish().write_pages(&mut |page| {
        pages.push(*page);
        Ok(())
    });
    root.expect("collecting pages cannot fail");
    pages
}

fn put(key: Bytes, value: Bytes) -> Put {
    Put { key, value, ..Put::default() }
}

fn commands() -> Vec<Command> {
    let txn = Txn {
        compares: vec![Compare {
            keys: KeyRange::single("a"),
            result: CompareResult::Greater,
            target: CompareTarget::Mod(3),
        }],
        success: vec![TxnOp::Put(put("a".into(), "2".into())), TxnOp::Txn(Box::default())],
        failure: vec![TxnOp::DeleteRange(DeleteRange {
            keys: KeyRange::from_wire("a".into(), "\0".into()),
            prev_kv: true,
        })],
    };
    let ops = [
        Op::Put(put("a".into(), "1".into())),
        Op::Txn(txn),
        Op::LeaseGrant { id: LeaseId(7), ttl: 60 },
        Op::LeaseRevoke { id: LeaseId(7) },
        Op::LeaseExpire { id: LeaseId(7), granted: Index(3) },
        Op::Compact { revision: RevSub::new(4, 0).main },
        Op::AlarmList,
        Op::Alarm(AlarmOp::Raise {
            member: MemberId(1),
            kind: AlarmKind::NoSpace,
            automatic: true,
        }),
        Op::LeaseCheckpoint(vec![LeaseNote { id: LeaseId(7), granted: Index(3), left: 40 }]),
        Op::Audit(Audit { from: Index(7), digests: vec![1, 2] }),
        Op::Auth(AuthOp::UserAdd { name: "bob".into(), password: "h".into(), no_password: false }),
        Op::Auth(AuthOp::RoleGrantPermission {
            role: "r".into(),
            permission: Some(Permission { key: "a".into(), ..Permission::default() }),
        }),
        Op::Auth(AuthOp::Authenticate { user: "bob".into(), token: "t".into(), checked: 7 }),
        Op::Publish {
            member: MemberId(1),
            name: "n1".into(),
            client_urls: vec!["http://localhost:2379".into()],
        },
    ];
    let id = |n| RequestId { member: MemberId(1), incarnation: Incarnation(2), sequence: n };
    let command = |(n, op)| Command::new(id(n), Identity::default(), op);
    (1..).zip(ops).map(command).collect()
}

fn frames() -> Vec<(&'static str, Vec<u8>)> {
    let append = RaftMessage {
        log: Position::new(9, 4),
        entries: vec![Entry {
            at: Position::new(10, 4),
            kind: EntryKind::Normal,
            data: codec::encode_entry(&commands()),
        }],
        commit: Index(9),
        commit_term: Term(4),
        snapshot: Some(meta(Position::new(8, 3))),
        context: Bytes::from_static(b"context"),
        ..RaftMessage::new(RaftKind::Append, MemberId(1), MemberId(2), Term(4))
    };
    let files = vec![("data/manifest".to_owned(), 4096), ("data/pages".to_owned(), 1 << 20)];
    let messages = [
        ("append", Message::Raft(append)),
        (
            "lease_ask",
            Message::LeaseAsk(LeaseAsk { number: 1, id: LeaseId(7), renew: true, term: Term(0) }),
        ),
        (
            "lease_answer",
            Message::LeaseAnswer(LeaseAnswer {
                number: 1,
                outcome: LeaseOutcome::Alive { ttl: 5, granted: 9, applied: Index(7) },
            }),
        ),
        (
            "offer",
            Message::Transfer(Transfer::Offer {
                number: 3,
                meta: meta(Position::new(8, 3)),
                term: Term(4),
                files,
            }),
        ),
        (
            "chunk",
            Message::Transfer(Transfer::Chunk {
                number: 3,
                file: 1,
                offset: 4096,
                data: Bytes::from_static(&[5; 64]),
            }),
        ),
    ];
    let framed = |(name, message): (&'static str, Message)| {
        let mut bytes = BytesMut::from(&[32][..]);
        encode_frame(&message, &mut bytes);
        (name, bytes.to_vec())
    };
    messages.into_iter().map(framed).collect()
}

fn requests() -> Vec<(&'static str, Vec<u8>)> {
    let range = pb::RangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        limit: 10,
        revision: 3,
        min_mod_revision: 2,
        ..Default::default()
    };
    let put = pb::PutRequest { key: "a".into(), value: "1".into(), lease: 7, ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: "a".into(), prev_kv: true, ..Default::default() };
    let request = |request| pb::RequestOp { request: Some(request) };
    let txn = pb::TxnRequest {
        compare: vec![pb::Compare { key: "a".into(), ..Default::default() }],
        success: vec![request(pb::request_op::Request::RequestPut(put.clone()))],
        failure: vec![request(pb::request_op::Request::RequestRange(range.clone()))],
    };
    let create =
        pb::WatchCreateRequest { key: "a".into(), start_revision: 4, ..Default::default() };
    let watch = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    };
    vec![
        ("range", range.encode_to_vec()),
        ("put", put.encode_to_vec()),
        ("delete", delete.encode_to_vec()),
        ("txn", txn.encode_to_vec()),
        ("watch", watch.encode_to_vec()),
        ("lease", pb::LeaseGrantRequest { ttl: 60, id: 7 }.encode_to_vec()),
    ]
}
