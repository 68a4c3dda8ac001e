//! Tests of snapshots between two engines, over a link that loses, repeats and reorders messages.

use bytes::Bytes;
use holdfast_core::id::{Index, MemberId, Position, Term};
use holdfast_core::message::{SnapshotMeta, Transfer};
use holdfast_core::node::output::Reclaim;
use holdfast_core::store::{Store, View};
use holdfast_core::support::rng::Rng;
use holdfast_storage::engine::EngineEvent;

use super::model::Model;
use super::rig::{Rig, meta};

mod discarding;
mod repairs;
mod restarts;
mod window;

const SENDER: MemberId = MemberId(1);
const RECEIVER: MemberId = MemberId(2);

/// Two engines, and the messages that are on their way between them.
struct Pair {
    rigs: [Rig; 2],
    link: Vec<(MemberId, Transfer)>,
    /// The percentages of messages that are lost, and that are repeated.
    faults: (u64, u64),
    chunks: u64,
    /// The total bytes of the chunks that `chunks` counts.
    bytes: usize,
    /// The chunk with this number, in the order of first arrival, is damaged whenever it arrives.
    victim: Option<usize>,
    places: Vec<(u32, u64)>,
    staged: Option<SnapshotMeta>,
    shipped: Option<bool>,
    /// How often the receiver has reported an invalid snapshot.
    refused: usize,
    /// How often the receiver has reported that the snapshot does not fit.
    lacked_room: usize,
}

impl Pair {
    fn new(rng: &mut Rng) -> Pair {
        let sender = Rig::lived(60, 10, rng);
        let receiver = Rig::empty(2, rng.next());
        Pair {
            rigs: [sender, receiver],
            link: Vec::new(),
            faults: (0, 0),
            chunks: 0,
            bytes: 0,
            victim: None,
            places: Vec::new(),
            staged: None,
            shipped: None,
            refused: 0,
            lacked_room: 0,
        }
    }

    fn meta(&self) -> SnapshotMeta {
        meta(self.rigs[0].durable.mark.applied)
    }

    fn ship(&mut self, term: u64) {
        let meta = self.meta();
        let engine = &mut self.rigs[0].engine;
        assert!(engine.ship(RECEIVER, &meta, Term(term), &mut self.link));
    }

    /// Makes a random step: a message arrives, an operation completes, or a tick passes.
    fn step(&mut self, rng: &mut Rng) {
        match rng.below(10) {
            0..5 if !self.link.is_empty() => {
                let (to, message) =
                    self.link.swap_remove(rng.below(self.link.len() as u64) as usize);
                if rng.chance(self.faults.1) {
                    self.link.push((to, message.clone()));
                }
                if !rng.chance(self.faults.0) {
                    self.deliver(to, message);
                }
            }
            5..9 => self.complete(rng.below(2) as usize),
            _ => (0..2).for_each(|which| self.tick(which)),
        }
    }

    fn tick(&mut self, which: usize) {
        let events = self.rigs[which].tick(&mut self.link);
        self.note(events);
    }

    fn complete(&mut self, which: usize) {
        let events = self.rigs[which].complete_one();
        self.rigs[which].engine.outgoing(&mut self.link);
        self.note(events);
    }

    fn deliver(&mut self, to: MemberId, mut message: Transfer) {
        if let Transfer::Chunk { file, offset, data, .. } = &mut message {
            self.chunks += 1;
            self.bytes += data.len();
            let place = (*file, *offset);
            if !self.places.contains(&place) {
                self.places.push(place);
            }
            if self.victim.and_then(|nth| self.places.get(nth)) == Some(&place) {
                *data = flipped(data);
            }
        }
        let (rig, from) = match to {
            SENDER => (&mut self.rigs[0], RECEIVER),
            _ => (&mut self.rigs[1], SENDER),
        };
        let events = rig.engine.transfer(from, message, &mut rig.ops, &mut self.link);
        self.note(events);
    }

    fn note(&mut self, events: Vec<EngineEvent>) {
        for event in events {
            match event {
                EngineEvent::Staged { from, meta, .. } => {
                    assert_eq!((from, &meta), (SENDER, &self.meta()));
                    self.staged = Some(meta);
                }
                EngineEvent::Shipped { to, complete } => {
                    assert_eq!(to, RECEIVER);
                    self.shipped = Some(complete);
                }
                EngineEvent::SnapshotRefused { from, .. } => {
                    assert_eq!(from, SENDER);
                    self.refused += 1;
                }
                EngineEvent::NoRoomForSnapshot { .. } => self.lacked_room += 1,
                other => panic!("{other:?}"),
            }
        }
    }

    fn run_until_staged(&mut self, rng: &mut Rng) {
        for _ in 0..100_000 {
            if self.staged.is_some() && self.shipped.is_some() {
                return;
            }
            self.step(rng);
        }
        panic!("the transfer does not end: {:?} {:?}", self.staged, self.shipped);
    }

    fn send_two_chunks(&mut self, rng: &mut Rng) {
        self.ship(5);
        while self.chunks < 2 {
            self.step(rng);
        }
    }

    /// Sends the checkpoint with random steps, until the receiver has verified it.
    fn stage(&mut self, rng: &mut Rng) {
        self.ship(5);
        self.run_until_staged(rng);
    }

    /// Like `stage`, and the receiver installs the snapshot.
    fn transfer(&mut self, rng: &mut Rng) {
        self.stage(rng);
        self.install();
    }

    fn install(&mut self) {
        let meta = self.staged.take().expect("a snapshot is staged");
        let mark = self.rigs[0].durable.mark;
        let receiver = &mut self.rigs[1];
        receiver.engine.install(&meta, &mut receiver.ops);
        let events = receiver.perform_all();
        assert!(events.contains(&EngineEvent::Installed { meta, mark }), "{events:?}");
        self.receiver_is(self.rigs[0].durable.clone());
    }

    fn receiver_is(&mut self, model: Model) {
        let receiver = &mut self.rigs[1];
        receiver.model = model.clone();
        receiver.published = model.clone();
        receiver.durable = model;
        receiver.assert_equal();
        receiver.assert_no_leftovers();
        assert_eq!(receiver.engine.log_restart(), receiver.durable.mark.applied);
    }
}

#[test]
fn a_snapshot_arrives_over_a_bad_link() {
    let mut chunks = 0;
    for seed in 0..30 {
        let rng = &mut Rng::new(seed);
        let mut pair = Pair::new(rng);
        pair.faults = (rng.below(30), rng.below(30));
        pair.ship(5);
        let shipped = pair.rigs[0].durable.clone();
        pair.run_until_staged(rng);
        assert_eq!(pair.shipped, Some(true));
        chunks += pair.chunks;
        pair.install();
        shipped.assert_equal(&pair.rigs[1].engine);
        pair.rigs[1].reopen(seed);
        pair.rigs[1].advance(1, rng);
        pair.rigs[1].reopen(seed + 1);
        assert_eq!(pair.rigs[1].engine.log_restart(), shipped.mark.applied, "it is kept");
    }
    assert!(chunks > 30 * 8, "{chunks} pieces");
}

#[test]
fn the_sender_keeps_its_files_exactly_until_the_transfer_ends() {
    let rng = &mut Rng::new(50);
    let mut pair = Pair::new(rng);
    let shipped = pair.rigs[0].durable.clone();
    let meta = pair.meta();
    pair.ship(5);
    for _ in 0..3 {
        pair.rigs[0].advance(1, rng);
    }
    let manifests = |pair: &Pair| pair.rigs[0].disk.count("manifest");
    assert_eq!(manifests(&pair), 2, "the present one and the one on its way");
    assert!(!pair.rigs[0].engine.ship(RECEIVER, &meta, Term(5), &mut Vec::new()), "it is gone");
    let install_staged = |rig: &mut Rig, events: Vec<EngineEvent>| {
        for event in events {
            if let EngineEvent::Staged { meta, .. } = event {
                rig.engine.install(&meta, &mut rig.ops);
            }
        }
    };
    while pair.rigs[1].engine.mark() != shipped.mark {
        if let Some((to, message)) = pair.link.pop() {
            let which = usize::from(to == RECEIVER);
            let (from, rig) = ([RECEIVER, SENDER][which], &mut pair.rigs[which]);
            let events = rig.engine.transfer(from, message, &mut rig.ops, &mut pair.link);
            install_staged(rig, events);
            continue;
        }
        for rig in &mut pair.rigs {
            let events = rig.complete_one();
            install_staged(rig, events);
            rig.engine.outgoing(&mut pair.link);
        }
    }
    shipped.assert_equal(&pair.rigs[1].engine);
    while let Some((to, message)) = pair.link.pop() {
        if to == SENDER {
            pair.deliver(to, message);
        }
    }
    pair.rigs[0].perform_all();
    pair.rigs[0].checkpoint();
    assert_eq!(manifests(&pair), 1);
}

#[test]
fn a_broken_transfer_resumes_and_shared_value_files_are_not_sent() {
    let rng = &mut Rng::new(51);
    let mut pair = Pair::new(rng);
    pair.stage(rng);
    let all = std::mem::take(&mut pair.chunks);
    pair.install();
    // Only new files have to be sent.
    pair.rigs[0].advance(1, rng);
    (pair.staged, pair.shipped) = (None, None);
    pair.send_two_chunks(rng);
    // The link breaks. The leader of another term offers the same checkpoint.
    pair.link.clear();
    pair.ship(6);
    pair.run_until_staged(rng);
    assert_eq!(pair.shipped, Some(true));
    assert!(pair.chunks < all, "{} pieces after {all}", pair.chunks);
    pair.install();
}

/// A seed for which `options` lets change files grow to 1,000 times the size of the index. So later
/// checkpoints write no new page file.
const KEEPS_PAGE_FILE: u64 = 14;

/// The second snapshot has the page file of the first one, which the receiver has installed.
#[test]
fn a_page_file_that_both_members_have_is_not_sent_again() {
    let rng = &mut Rng::new(58);
    let mut pair = Pair::new(rng);
    pair.rigs[0].reopen(KEEPS_PAGE_FILE);
    let pages = pair.rigs[0].disk.find(".pages");
    for _ in 0..3 {
        pair.rigs[0].absorb(rng);
        pair.rigs[0].save(Reclaim::Nothing);
        (pair.staged, pair.shipped) = (None, None);
        pair.transfer(rng);
        assert_eq!(pair.rigs[1].disk.find(".pages"), pages);
    }
    pair.rigs[1].crash(rng);
}

/// A value file that both members have is not sent. It must stay even if the receiver's own state
/// no longer needs it, because the snapshot does.
#[test]
fn a_value_file_that_is_not_sent_stays_while_the_receiver_reclaims() {
    for seed in 0..20 {
        let rng = &mut Rng::new(seed);
        let mut pair = Pair::new(rng);
        pair.transfer(rng);
        (0..60).for_each(|_| pair.rigs[0].absorb(rng));
        pair.rigs[0].save(Reclaim::Nothing);
        (pair.staged, pair.shipped, pair.chunks) = (None, None, 0);
        let reader = pair.rigs[1].engine.snapshot();
        pair.send_two_chunks(rng);
        // A receiver whose log overtakes the snapshot gives it up. A batch has up to three entries.
        while pair.rigs[1].model.mark.applied.index.0 + 3 < pair.meta().at.index.0 {
            pair.rigs[1].absorb(rng);
        }
        pair.rigs[1].save(Reclaim::SparseFiles);
        pair.run_until_staged(rng);
        drop(reader);
        pair.install();
    }
}

#[test]
fn a_transfer_that_the_log_has_overtaken_leaves_no_files() {
    let rng = &mut Rng::new(57);
    let mut pair = Pair::new(rng);
    pair.send_two_chunks(rng);
    // The sender is gone, and another leader has sent the missing entries.
    let (at, receiver) = (pair.meta().at, &mut pair.rigs[1]);
    while receiver.model.mark.applied.index <= at.index {
        receiver.absorb(rng);
    }
    receiver.checkpoint();
    assert_eq!(receiver.tick(&mut Vec::new()), []);
    receiver.perform_all();
    receiver.assert_no_leftovers();
}

#[test]
fn a_crash_at_any_moment_leaves_the_old_or_the_new_state() {
    let mut outcomes = [0, 0];
    for seed in 0..60 {
        let rng = &mut Rng::new(1000 + seed);
        let mut pair = Pair::new(rng);
        pair.rigs[1].checkpoint();
        pair.ship(5);
        if seed % 3 == 0 {
            for _ in 0..rng.below(300) {
                pair.step(rng);
            }
            pair.restart_receiver(true, rng);
            pair.abandon();
            pair.rigs[1].reopen(seed);
            outcomes[0] += 1;
            continue;
        }
        pair.run_until_staged(rng);
        let meta = pair.staged.clone().expect("it is staged");
        let receiver = &mut pair.rigs[1];
        receiver.absorb(rng);
        receiver.publish();
        if receiver.begin_checkpoint() {
            for _ in 0..rng.below(4) {
                receiver.complete_one();
            }
        }
        receiver.engine.install(&meta, &mut receiver.ops);
        for _ in 0..rng.below(8) {
            receiver.complete_one();
        }
        receiver.interrupt(true, rng);
        let installed = pair.rigs[0].durable.clone();
        let engine = pair.rigs[1].open(seed);
        let new = engine.mark() == installed.mark;
        outcomes[usize::from(new)] += 1;
        pair.rigs[1].engine = engine;
        match new {
            true => pair.receiver_is(installed),
            false => pair.rigs[1].reopen(seed),
        }
    }
    assert!(outcomes.iter().all(|count| *count > 5), "{outcomes:?}");
}

#[test]
fn a_discarded_snapshot_leaves_no_files() {
    let rng = &mut Rng::new(52);
    let mut pair = Pair::new(rng);
    pair.stage(rng);
    let receiver = &mut pair.rigs[1];
    assert!(receiver.disk.names().len() > 5);
    receiver.engine.discard(pair.staged.as_ref().expect("staged").at, &mut receiver.ops);
    receiver.perform_all();
    receiver.assert_no_leftovers();
    receiver.model.assert_equal(&receiver.engine);
}

#[test]
fn damaged_pieces_are_found_before_anything_is_staged() {
    let (mut caught, mut reported) = (0, 0);
    for seed in 0..40 {
        let rng = &mut Rng::new(seed);
        let mut pair = Pair::new(rng);
        pair.ship(5);
        let victim = rng.below(20) as usize;
        pair.victim = Some(victim);
        while pair.shipped.is_none() {
            pair.step(rng);
        }
        if pair.places.len() > victim {
            caught += 1;
            assert_eq!((&pair.staged, pair.shipped), (&None, Some(false)), "seed {seed}");
            assert!(pair.refused <= 1, "it is said once");
            reported += pair.refused;
            pair.rigs[1].perform_all();
            pair.rigs[1].assert_no_leftovers();
        }
        assert_eq!(pair.rigs[1].engine.fault(), None);
    }
    assert!(caught > 20 && reported > 10, "{caught} transfers were damaged, {reported} said so");
}

/// Flips one bit of `data`. The choice of the bit depends only on `data`.
fn flipped(data: &Bytes) -> Bytes {
    let mut bytes = data.to_vec();
    let bit = digest(data) as usize % (bytes.len() * 8);
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes.into()
}

fn digest(data: &[u8]) -> u64 {
    let mix = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    Rng::new(data.iter().fold(0, mix)).next()
}

#[test]
fn invalid_transfer_messages_from_a_peer_are_refused_and_harm_nothing() {
    let rng = &mut Rng::new(53);
    let mut rig = Rig::new(1, rng);
    let own: Vec<String> =
        rig.disk.names().iter().map(|name| name.trim_start_matches("data/").to_string()).collect();
    let applied = rig.engine.mark().applied.index;
    for round in 0..3000 {
        let names = [own[rng.below(own.len() as u64) as usize].clone(), nonsense_name(rng)];
        let last = ("00000000000000aa.pages".to_string(), 4096 * rng.below(3));
        let files = (0..rng.below(5))
            .map(|_| (names[rng.below(2) as usize].clone(), rng.next() >> rng.below(64)))
            .chain([last])
            .collect();
        let message = match rng.below(5) {
            0 => Transfer::Offer {
                number: rng.below(3),
                meta: meta(Position::new(rng.next() >> rng.below(64), 9)),
                term: Term(rng.below(3)),
                files,
            },
            1 | 2 => Transfer::Chunk {
                number: rng.below(3),
                file: rng.below(4) as u32,
                offset: rng.below(3) * 4096,
                data: vec![rng.next() as u8; rng.below(10_000) as usize].into(),
            },
            3 => {
                Transfer::Have { number: rng.below(3), file: rng.next() as u32, offset: rng.next() }
            }
            _ => Transfer::Stop { number: rng.below(3) },
        };
        let from = MemberId(rng.between(2, 3));
        let events = rig.engine.transfer(from, message, &mut rig.ops, &mut Vec::new());
        // A snapshot that this member does not need is reported as staged, whatever its files are.
        let old = |event: &EngineEvent| matches!(event, EngineEvent::Staged { meta, .. } if meta.at.index <= applied);
        assert!(events.iter().all(old), "{events:?} in round {round}");
        let events = rig.complete_one();
        let refused = |event: &EngineEvent| matches!(event, EngineEvent::SnapshotRefused { .. });
        assert!(events.iter().all(refused), "{events:?} in round {round}");
    }
    rig.perform_all();
    rig.assert_equal();
    rig.advance(1, rng);
    rig.reopen(1);
}

fn nonsense_name(rng: &mut Rng) -> String {
    const NAMES: [&str; 7] = [
        "superblock",
        "../wal/0000000000000001.values",
        "",
        "00000000000000aa.manifest",
        "00000000000000ab.values",
        "00000000000000aa.values/x",
        "00000000000000AA.values",
    ];
    NAMES[rng.below(7) as usize].to_string()
}

/// A leader may believe that its follower is further behind than it is, and offer a snapshot that
/// the follower does not need. If the follower only refused it, the leader would offer it for ever.
#[test]
fn an_offer_of_a_snapshot_that_is_not_needed_is_refused_and_reported_as_staged() {
    let rng = &mut Rng::new(57);
    let mut rig = Rig::lived(20, 10, rng);
    let applied = rig.engine.mark().applied;
    let other_term = Position { term: Term(applied.term.0 + 1), ..applied };
    let before = Position { index: Index(applied.index.0 - 1), ..applied };
    let files: Vec<(String, u64)> = [".manifest", ".values", ".pages"]
        .map(|kind| (format!("00000000000000aa{kind}"), 4096))
        .to_vec();
    for (at, is_reported) in [(applied, true), (before, true), (other_term, false)] {
        let (mut ops, mut out) = (Vec::new(), Vec::new());
        let (from, term, meta) = (RECEIVER, Term(9), meta(at));
        let files = files.clone();
        let offer = Transfer::Offer { number: 1, meta: meta.clone(), term, files };
        let events = rig.engine.transfer(from, offer, &mut ops, &mut out);
        let staged = is_reported.then_some(EngineEvent::Staged { from, term, meta });
        assert_eq!(events, staged.into_iter().collect::<Vec<_>>(), "{at}");
        assert_eq!(out.last(), Some(&(RECEIVER, Transfer::Stop { number: 1 })));
        assert!(ops.is_empty(), "nothing is written for it");
    }
}

#[test]
fn an_offer_with_the_names_of_the_receivers_own_files_harms_none_of_them() {
    let rng = &mut Rng::new(55);
    let mut rig = Rig::new(1, rng);
    rig.advance(1, rng);
    let before = rig.disk.names();
    for suffix in [".manifest", ".values", ".pages"] {
        let own = rig.disk.find(suffix).name().to_string();
        let fresh = |kind: &str| format!("00000000000000aa{kind}");
        let names = match suffix {
            ".manifest" => [own, fresh(".values"), fresh(".pages")],
            ".values" => [fresh(".manifest"), own, fresh(".pages")],
            _ => [fresh(".manifest"), fresh(".values"), own],
        };
        let files = names.map(|name| (name, 0)).to_vec();
        let meta = meta(Position::new(1000, 9));
        let offer = Transfer::Offer { number: 1, meta, term: Term(9), files };
        let mut out = Vec::new();
        rig.engine.transfer(RECEIVER, offer, &mut rig.ops, &mut out);
        assert!(rig.perform_all().is_empty());
        rig.engine.outgoing(&mut out);
        assert_eq!(out.last(), Some(&(RECEIVER, Transfer::Stop { number: 1 })));
        assert_eq!(rig.disk.names(), before);
    }
    rig.reopen(1);
}

#[test]
fn a_duplicate_have_message_does_not_send_the_chunk_twice() {
    let rng = &mut Rng::new(56);
    let mut pair = Pair::new(rng);
    pair.ship(5);
    let Some((_, Transfer::Offer { number, .. })) = pair.link.pop() else {
        panic!("a transfer starts with an offer");
    };
    let have = Transfer::Have { number, file: 0, offset: 0 };
    pair.deliver(SENDER, have.clone());
    pair.rigs[0].perform_all();
    pair.rigs[0].engine.outgoing(&mut pair.link);
    assert!(matches!(pair.link.pop(), Some((_, Transfer::Chunk { file: 0, offset: 0, .. }))));
    pair.deliver(SENDER, have);
    assert!(pair.link.is_empty() && pair.rigs[0].ops.is_empty());
    pair.deliver(SENDER, Transfer::Have { number, file: 1, offset: 0 });
    assert_eq!(pair.rigs[0].ops.len(), 1, "news are answered");
}

#[test]
fn a_silent_peer_ends_the_transfer() {
    let rng = &mut Rng::new(54);
    let mut pair = Pair::new(rng);
    pair.ship(5);
    let (mut out, mut events) = (Vec::new(), Vec::new());
    for _ in 0..100 {
        events.extend(pair.rigs[0].tick(&mut out));
    }
    assert_eq!(events, [EngineEvent::Shipped { to: RECEIVER, complete: false }]);
    assert!(out.len() > 3 && out.iter().all(|(_, m)| matches!(m, Transfer::Offer { .. })));
}

#[test]
fn a_receiver_asks_for_an_index_file_that_has_rotted_on_its_own_disk() {
    let rng = &mut Rng::new(70);
    let mut pair = Pair::new(rng);
    // The options of this seed allow many change files, so the page file stays.
    pair.rigs[0] = Rig::empty(1, 98);
    for _ in 0..2 {
        pair.rigs[0].advance(40, rng);
    }
    pair.transfer(rng);
    let pages = pair.rigs[1].disk.find(".pages");
    pair.rigs[1].disk.damage(&pages, |bytes| bytes[100] ^= 1);
    pair.rigs[0].advance(1, rng);
    assert_eq!(pair.rigs[0].disk.find(".pages"), pages);

    for _attempt in 0..2 {
        pair.shipped = None;
        pair.ship(5);
        while pair.shipped.is_none() {
            pair.step(rng);
        }
    }
    assert_eq!((pair.shipped, pair.refused), (Some(true), 0), "the sender is not blamed");
    pair.install();
}

#[test]
fn a_disk_that_may_compress_gets_one_attempt_at_a_snapshot() {
    for is_full in [false, true] {
        let rng = &mut Rng::new(1);
        let mut pair = Pair::new(rng);
        pair.rigs[1].disk.compresses.store(true, std::sync::atomic::Ordering::Relaxed);
        pair.rigs[1].disk.set_full(is_full);
        pair.ship(1);
        if !is_full {
            pair.run_until_staged(rng);
            assert_eq!(pair.lacked_room, 0);
            continue;
        }
        (0..1000).for_each(|_| pair.step(rng));
        let (chunks, reports) = (pair.chunks, pair.lacked_room);
        assert!(chunks > 0 && reports > 0, "the first attempt fills the disk");
        pair.ship(1);
        (0..1000).for_each(|_| pair.step(rng));
        assert!(pair.chunks == chunks && pair.lacked_room > reports, "the second is declined");
    }
}

#[test]
fn an_engine_that_installs_or_has_failed_takes_no_snapshot() {
    for has_failed in [false, true] {
        let rng = &mut Rng::new(59);
        let mut pair = Pair::new(rng);
        pair.ship(5);
        let (_, offer) = pair.link[0].clone();
        let Transfer::Offer { number, .. } = offer else { panic!("an offer comes first") };
        // The installation of a snapshot that is not staged is a fault.
        if !has_failed {
            pair.run_until_staged(rng);
        }
        let (meta, engine) = (pair.meta(), &mut pair.rigs[1].engine);
        engine.install(&meta, &mut Vec::new());
        assert_eq!((engine.fault().is_some(), engine.is_receiving()), (has_failed, !has_failed));
        let chunk = Transfer::Chunk { number, file: 0, offset: 0, data: vec![0; 4096].into() };
        for message in [offer, chunk] {
            let (mut ops, mut out) = (Vec::new(), Vec::new());
            engine.transfer(SENDER, message, &mut ops, &mut out);
            assert_eq!(out, [(SENDER, Transfer::Stop { number })]);
            assert!(ops.is_empty(), "nothing is written for it");
        }
    }
}

#[test]
fn a_silent_sender_counts_as_gone_unless_the_disk_is_busy_or_the_snapshot_is_complete() {
    let periods = |rig: &mut Rig| {
        [(); 4].map(|()| {
            rig.tick(&mut Vec::new());
            rig.engine.is_receiving()
        })
    };
    let rng = &mut Rng::new(60);
    let mut pair = Pair::new(rng);
    assert_eq!(periods(&mut pair.rigs[1]), [false; 4]);
    pair.ship(5);
    let (_, offer) = pair.link.remove(0);
    pair.deliver(RECEIVER, offer.clone());
    assert_eq!(periods(&mut pair.rigs[1]), [true; 4], "the first file is being created");
    pair.rigs[1].perform_all();
    pair.deliver(RECEIVER, offer);
    assert_eq!(periods(&mut pair.rigs[1]), [true, true, true, false]);
    pair.run_until_staged(rng);
    assert_eq!(periods(&mut pair.rigs[1]), [true; 4]);
    pair.install();
    assert!(!pair.rigs[1].engine.is_receiving());
}
