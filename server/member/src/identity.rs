//! Derives the ids of members and clusters as etcd does, and draws the random numbers of a start.
//!
//! A member's id is the first eight bytes of SHA-1 over its sorted peer URLs and the cluster's
//! token. The cluster's id is made in the same way from the ids of its initial members. So all
//! members that start with the same list find the same ids without asking each other.
//!
//! Worked example: without flags, the member is `8e9e05c52164694d` and the cluster
//! `cdf818194e3a8c32`, as in etcd's tutorials.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};

use holdfast_core::id::{ClusterId, Incarnation, MemberId};
use sha1::{Digest, Sha1};

/// An id as etcd's logs and tools show it: lower-case hexadecimal without leading zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hex(pub u64);

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl From<MemberId> for Hex {
    fn from(id: MemberId) -> Hex {
        Hex(id.0)
    }
}

impl From<ClusterId> for Hex {
    fn from(id: ClusterId) -> Hex {
        Hex(id.0)
    }
}

pub fn member_id<'a>(peer_urls: impl IntoIterator<Item = &'a str>, token: &str) -> MemberId {
    let mut urls: Vec<&str> = peer_urls.into_iter().collect();
    urls.sort_unstable();
    let mut sha = Sha1::new();
    urls.iter().for_each(|url| sha.update(url.as_bytes()));
    sha.update(token.as_bytes());
    MemberId(head(sha))
}

/// The id of a member that is added with these peer URLs now. As in etcd, the seconds since 1970
/// take the place of the cluster's token.
pub(crate) fn added_member_id(peer_urls: &[String]) -> MemberId {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let seconds = since.map_or(0, |since| since.as_secs());
    member_id(peer_urls.iter().map(String::as_str), &seconds.to_string())
}

pub fn cluster_id(members: impl IntoIterator<Item = MemberId>) -> ClusterId {
    let mut ids: Vec<MemberId> = members.into_iter().collect();
    ids.sort_unstable();
    let mut sha = Sha1::new();
    ids.iter().for_each(|id| sha.update(id.0.to_be_bytes()));
    ClusterId(head(sha))
}

/// A random number other than 0, from the kernel.
///
/// # Errors
/// `/dev/urandom` cannot be read. The process cannot run without it.
pub fn random() -> io::Result<u64> {
    let mut source = File::open(URANDOM).map_err(named)?;
    loop {
        let mut bytes = [0; 8];
        source.read_exact(&mut bytes).map_err(named)?;
        if bytes != [0; 8] {
            return Ok(u64::from_le_bytes(bytes));
        }
    }
}

/// A random number that identifies this run of the process.
///
/// # Errors
/// See [`random`].
pub fn incarnation() -> io::Result<Incarnation> {
    random().map(Incarnation)
}

/// The kernel's boot id, which distinguishes a killed process from a power failure. 0 if the kernel
/// does not say, which counts as a power failure.
pub fn boot_id() -> u128 {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    parse_uuid(&text)
}

fn parse_uuid(text: &str) -> u128 {
    let digits: String = text.trim().chars().filter(|c| *c != '-').collect();
    if digits.len() == 32 { u128::from_str_radix(&digits, 16).unwrap_or(0) } else { 0 }
}

fn head(sha: Sha1) -> u64 {
    let digest = sha.finalize();
    u64::from_be_bytes(digest[..8].try_into().expect("SHA-1 has 20 bytes"))
}

fn named(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot read random bytes from {URANDOM}: {error}"))
}

const URANDOM: &str = "/dev/urandom";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_do_not_depend_on_the_order_of_urls_and_members() {
        let urls = ["http://10.0.0.1:2380", "http://10.0.0.2:2380"];
        let backwards = urls.iter().rev().copied();
        assert_eq!(member_id(urls, "t"), member_id(backwards, "t"));
        assert_ne!(member_id(urls, "t"), member_id(urls, "u"));
        assert_ne!(member_id(urls, "t"), member_id(urls[..1].iter().copied(), "t"));
        let ids = [MemberId(1), MemberId(2)];
        assert_eq!(cluster_id(ids), cluster_id([MemberId(2), MemberId(1)]));
        assert_ne!(cluster_id(ids), cluster_id([MemberId(1)]));
    }

    #[test]
    fn leading_zeros_are_not_shown() {
        assert_eq!(Hex(0xabc).to_string(), "abc");
    }

    #[test]
    fn random_numbers_and_incarnations_differ_between_calls() {
        assert_ne!(random().expect("reads"), random().expect("reads"));
        assert_ne!(incarnation().expect("reads"), incarnation().expect("reads"));
    }

    #[test]
    fn the_boot_id_is_a_number() {
        assert_eq!(parse_uuid("00000000-0000-0000-0000-0000000000ff\n"), 255);
        for bad in ["", "ff", "0000000g-0000-0000-0000-0000000000ff", "é"] {
            assert_eq!(parse_uuid(bad), 0, "{bad:?}");
        }
        assert_eq!(boot_id(), boot_id());
    }
}
