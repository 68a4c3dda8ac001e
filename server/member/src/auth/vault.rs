//! Random bytes, the wall clock, password hashes and signatures, behind a trait that the simulator
//! can replace.
//!
//! A hash takes tens of milliseconds by design, so a single separate thread computes it
//! ([`ThreadVault`]). The simulator uses an [`InlineVault`], whose results can be repeated.
//!
//! Laws:
//!  1. Each job gets one answer under its number, unless it is forgotten first. Answers come in any order.
//!  2. The caller limits the amount of work that is under way.
//!
//! Worked example: the edge calls `submit(7, Work::Verify { .. })`. Later it is woken, and `reap`
//! gives `(7, Done::Verified(true))`.

mod backlog;

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use holdfast_core::api::auth::Secret;
use holdfast_core::support::rng::Rng;
use holdfast_core::time::Instant;
use holdfast_net::runtime::on_demand::OnDemandThread;
use tracing::warn;

use super::jwt::{Claims, Signer};
use backlog::Backlog;

/// A slow computation.
#[derive(Debug)]
pub enum Work {
    Hash {
        /// At most [`PASSWORD_BYTES_MAX`](super::PASSWORD_BYTES_MAX) bytes.
        password: Secret,
        /// The cost of bcrypt, between 4 and 31.
        cost: u32,
        /// Unique for each hash.
        salt: [u8; 16],
    },
    Verify {
        password: Secret,
        hash: Secret,
    },
    Sign {
        claims: Claims,
        signer: Signer,
    },
}

#[derive(Debug)]
pub enum Done {
    Hashed(Secret),
    Verified(bool),
    /// The token; `None` if the key can only verify.
    Signed(Option<Secret>),
}

/// Supplies random bytes and the time, and does slow work in the background.
pub trait Vault {
    /// Fills `bytes` with random data that nobody can guess.
    fn draw(&mut self, bytes: &mut [u8]);

    fn unix_seconds(&self) -> u64;

    /// Starts a job. `number` identifies its result.
    fn submit(&mut self, now: Instant, number: u64, work: Work);

    /// Discards the result of a job. The job is skipped if it has not begun.
    fn forget(&mut self, number: u64);

    /// Appends the results of finished work to `done`.
    fn reap(&mut self, now: Instant, done: &mut Vec<(u64, Done)>);

    /// When to call `reap` next, if no wake-up announces finished work.
    fn deadline(&self) -> Instant {
        Instant::NEVER
    }
}

impl Work {
    /// Does the work. Slow.
    fn perform(self) -> Done {
        match self {
            Work::Hash { password, cost, salt } => Done::Hashed(hash(&password, cost, salt)),
            Work::Verify { password, hash } => {
                let hash = str::from_utf8(&hash.0).unwrap_or_default();
                // Text that is no hash, such as that of a user without a password, matches no
                // password.
                Done::Verified(bcrypt::verify(&password.0, hash).unwrap_or(false))
            }
            Work::Sign { claims, signer } => Done::Signed(signer.sign(&claims)),
        }
    }
}

/// The hash of a password. Slow.
pub fn hash(password: &Secret, cost: u32, salt: [u8; 16]) -> Secret {
    let parts = bcrypt::hash_with_salt(&password.0, cost, salt);
    // Only a wrong cost causes an error, and the cost was checked before.
    let parts = parts.expect("a cost between 4 and 31 is one of bcrypt's");
    // The hash gets the prefix that etcd writes. The algorithm is the same.
    parts.format_for_version(bcrypt::Version::TwoA).as_str().into()
}

pub struct ThreadVault {
    random: SystemRandom,
    /// The numbers of jobs that were forgotten before their results were taken.
    forgotten: Arc<Mutex<BTreeSet<u64>>>,
    done: Receiver<(u64, Done)>,
    /// Must be dropped after `done`: dropping `done` makes the thread abandon its backlog.
    thread: OnDemandThread<(u64, Work)>,
}

impl ThreadVault {
    /// The thread runs while it has work, and calls `wake` after each job.
    /// If the thread cannot be started later, the edge's thread does the work.
    pub fn start(wake: impl Fn() + Send + 'static) -> ThreadVault {
        let (finished, done) = channel();
        let forgotten = Arc::<Mutex<BTreeSet<u64>>>::default();
        let unwanted = forgotten.clone();
        let work = move |first, orders: &_| {
            let mut backlog = Backlog::default();
            backlog.add(first);
            let is_wanted = |number: &u64| !lock(&unwanted).remove(number);
            while let Some(results) = backlog.work(orders, is_wanted) {
                if results.into_iter().any(|result| finished.send(result).is_err()) {
                    return;
                }
                wake();
            }
        };
        let thread = OnDemandThread::new("holdfast-vault", work);
        ThreadVault { random: SystemRandom::new(), forgotten, done, thread }
    }
}

fn lock(numbers: &Mutex<BTreeSet<u64>>) -> MutexGuard<'_, BTreeSet<u64>> {
    numbers.lock().expect("nobody panics with a set of numbers in hand")
}

impl Vault for ThreadVault {
    fn draw(&mut self, bytes: &mut [u8]) {
        // Without random bytes, tokens could be guessed, so a panic is better.
        self.random.fill(bytes).expect("the kernel gives random bytes");
    }

    fn unix_seconds(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
    }

    fn submit(&mut self, _: Instant, number: u64, work: Work) {
        if let Err(error) = self.thread.send((number, work)) {
            warn!(%error, "no thread starts for passwords, so they delay other work: raise this process's limit of threads");
        }
    }

    fn forget(&mut self, number: u64) {
        lock(&self.forgotten).insert(number);
    }

    fn reap(&mut self, _: Instant, done: &mut Vec<(u64, Done)>) {
        let wanted = |(number, _): &(u64, Done)| !lock(&self.forgotten).remove(number);
        done.extend(self.done.try_iter().filter(wanted));
    }
}

/// A vault for the simulator, whose results depend only on a seed. Work takes a random time on the
/// simulated clock, but little real time, because a checksum replaces bcrypt.
pub struct InlineVault {
    rng: Rng,
    /// Seconds since 1970 at the clock's zero.
    epoch: u64,
    now: Instant,
    under_way: Vec<(Instant, u64, Work)>,
}

impl InlineVault {
    pub fn new(seed: u64) -> InlineVault {
        let (now, under_way) = (Instant(0), Vec::new());
        InlineVault { rng: Rng::new(seed), epoch: 1_700_000_000, now, under_way }
    }
}

/// The longest time of a simulated hash, in microseconds.
const INLINE_US_MAX: u64 = 80_000;

impl Vault for InlineVault {
    fn draw(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.rng.next().to_le_bytes()[..chunk.len()]);
        }
    }

    fn unix_seconds(&self) -> u64 {
        self.epoch + self.now.0 / 1_000_000_000
    }

    fn submit(&mut self, now: Instant, number: u64, work: Work) {
        let takes = Duration::from_micros(self.rng.between(200, INLINE_US_MAX));
        self.under_way.push((now + takes, number, work));
    }

    fn forget(&mut self, number: u64) {
        self.under_way.retain(|(_, under_way, _)| *under_way != number);
    }

    fn reap(&mut self, now: Instant, done: &mut Vec<(u64, Done)>) {
        self.now = now;
        for (at, number, work) in std::mem::take(&mut self.under_way) {
            if at > now {
                self.under_way.push((at, number, work));
                continue;
            }
            let result = match work {
                Work::Hash { password, salt, .. } => Done::Hashed(fingerprint(&salt, &password)),
                Work::Verify { password, hash } => {
                    let salt = hash.0.get(..16).and_then(|salt| salt.try_into().ok());
                    let matches = |salt: [u8; 16]| fingerprint(&salt, &password) == hash;
                    Done::Verified(salt.is_some_and(matches))
                }
                sign @ Work::Sign { .. } => sign.perform(),
            };
            done.push((number, result));
        }
    }

    fn deadline(&self) -> Instant {
        let next = self.under_way.iter().map(|(at, _, _)| *at).min();
        next.unwrap_or(Instant::NEVER)
    }
}

fn fingerprint(salt: &[u8; 16], password: &Secret) -> Secret {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    for byte in salt.iter().chain(&password.0[..]) {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    Secret([&salt[..], &hash.to_le_bytes()].concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verify(password: &str, hash: &str) -> bool {
        match (Work::Verify { password: password.into(), hash: hash.into() }).perform() {
            Done::Verified(matches) => matches,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn hashes_are_those_of_gos_bcrypt() {
        let x = "x".repeat(80);
        for (password, hash) in [
            ("secret", "$2a$04$VVDqjKIAGlgQA5AhhCAkAuup5dxuK9.G1k.BofMxzOK.GTTes1q9u"),
            ("", "$2a$04$Ksc3LGlnKfUv5OmWVKnER.E3pv/yXuxLtmZwt.t1RCtA.RsLH4i9u"),
            ("a\0b", "$2a$04$sI/fZUiDt7fozJZbYEs9o.nDHoANn3rh2wf5blrsApE19ULDG53eG"),
            (&x[..72], "$2a$04$grg9PaqRU7uBazVZZpplxejCW3rcxYO4scR9n9VdnUr0AJvl/lPLW"),
            // Like Go's bcrypt, a comparison ignores all bytes after the 72nd.
            (&x, "$2a$04$grg9PaqRU7uBazVZZpplxejCW3rcxYO4scR9n9VdnUr0AJvl/lPLW"),
        ] {
            assert!(verify(password, hash), "{password:?}");
            assert!(!verify("other", hash), "{password:?}");
        }
        let salt = *b"0123456789abcdef";
        let work = Work::Hash { password: "secret".into(), cost: 4, salt };
        let Done::Hashed(hash) = work.perform() else { panic!("a hash was ordered") };
        let text = str::from_utf8(&hash.0).expect("bcrypt's alphabet");
        assert!(text.starts_with("$2a$04$"), "{text}");
        assert!(verify("secret", text) && !verify("secres", text) && !verify("", text));
        for not_a_hash in ["", "$2a$04$", "plain", "\u{fe}"] {
            assert!(!verify("", not_a_hash) && !verify("secret", not_a_hash), "{not_a_hash}");
        }
    }

    #[test]
    fn debug_output_contains_no_secret() {
        let work = Work::Verify { password: "hunter2".into(), hash: "$2a$04$abc".into() };
        let printed = format!("{work:?}");
        assert!(!printed.contains("hunter2") && !printed.contains("abc"), "{printed}");
    }

    #[test]
    fn the_thread_answers_each_job_under_its_number() {
        let (rung, bell) = channel();
        let mut vault = ThreadVault::start(move || rung.send(()).expect("the test waits"));
        for number in 0..3u64 {
            let (password, salt) = (Secret::from("x"), [number as u8; 16]);
            vault.submit(Instant(0), number, Work::Hash { password, cost: 4, salt });
        }
        let mut done = Vec::new();
        while done.len() < 3 {
            bell.recv().expect("the thread rings");
            vault.reap(Instant(0), &mut done);
        }
        let mut numbers: Vec<u64> = done.iter().map(|(number, _)| *number).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, [0, 1, 2]);
        let mut bytes = [[0; 16]; 2];
        bytes.iter_mut().for_each(|bytes| vault.draw(bytes));
        assert_ne!(bytes[0], bytes[1]);
    }

    #[test]
    fn forgotten_work_is_skipped() {
        let (rung, bell) = channel();
        let mut vault = ThreadVault::start(move || rung.send(()).expect("the test waits"));
        let work = |cost| Work::Hash { password: "x".into(), cost, salt: [1; 16] };
        vault.submit(Instant(0), 0, work(9));
        vault.submit(Instant(0), 1, work(31)); // this hash would take a day
        vault.forget(1);
        vault.submit(Instant(0), 2, work(4));
        let mut done = Vec::new();
        while done.len() < 2 {
            bell.recv().expect("the thread rings");
            vault.reap(Instant(0), &mut done);
        }
        assert!(done.iter().map(|(number, _)| *number).eq([0, 2]));
        assert!(lock(&vault.forgotten).is_empty());
    }

    #[test]
    fn the_inline_vault_accepts_only_the_right_password() {
        let mut vault = InlineVault::new(3);
        let reap = |vault: &mut InlineVault| {
            let mut done = Vec::new();
            vault.reap(vault.deadline(), &mut done);
            done.pop().expect("its time has come").1
        };
        let salt = [7; 16];
        vault.submit(Instant(5), 1, Work::Hash { password: "a".into(), cost: 10, salt });
        let Done::Hashed(hash) = reap(&mut vault) else { panic!("a hash was ordered") };
        for (password, right) in [("a", true), ("b", false), ("", false)] {
            let work = Work::Verify { password: password.into(), hash: hash.clone() };
            vault.submit(Instant(5), 2, work);
            assert!(matches!(reap(&mut vault), Done::Verified(matches) if matches == right));
        }
        assert_eq!(vault.deadline(), Instant::NEVER);
    }
}
