//! Notices that this process is not the one that its peers know as their member.
//!
//! A clone has the member id and the birth (random id of the data directory) of its original. If
//! the address in the member list fails, peers dial the address that a process announces, or send
//! over the connection that the process has dialled. Either way, a clone would take the place of
//! the original whenever the original is down.
//!
//! Laws:
//!  1. A process is *in doubt* if neither its name nor its peer URLs are the listed ones. A member that has a
//!     new address, or stands behind a proxy, keeps its name.
//!  2. A process is also in doubt once a peer has shown that another one runs for its member
//!     ([`crate::fencing::admission::Admission::is_proven_clone`]).
//!  3. A process in doubt says so in its Hello, and names only the listed URLs. It gets no messages over the
//!     connections that it has dialled. The doubt ends with the first message over a connection that a peer has
//!     dialled, because that peer has reached the process at an address of its member.
//!  4. A process is fenced if it stays in doubt after it has met a peer. Before that, the peers may
//!     simply be down.
//!  5. A process with a listed URL and another name also says that it may be a clone, until a peer has dialled
//!     it. The process is not fenced, because its peers already dial the listed URL.
//!
//! Price: a clone that keeps the name, and starts while its original is down, is accepted as the member at
//! a new address. A process in doubt that no peer can dial stays fenced until it restarts. That also holds
//! for an original whose clone has reached one peer first: two processes must not both act as one voter.
//!
//! Worked example: the disk of m2 starts as m4 on another machine, and is fenced. The operator runs
//! `member update`. The peers dial the new URL, and the fence ends.

use std::time::Duration;

use crate::api::membership::Advertised;
use crate::api::response::Member;
use crate::time::Instant;

/// How long a process may be a suspected clone before it is fenced. Peers may need five seconds to
/// give up an earlier connection.
const PATIENCE: Duration = Duration::from_secs(8);

const MOVED: &str = "the data belong to a member with another name and other URLs";
const CLONE: &str = "another process runs under this member's id";

#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// The peer URLs of this member in its state and its log, as of the start.
    listed: Vec<String>,
    /// The name of this member in the member list, if its flags have another one.
    listed_name: Option<String>,
    /// Whether a peer has dialled this process.
    is_confirmed: bool,
    met_at: Option<Instant>,
    /// Since when this process is a suspected clone, and why.
    doubt: Option<(Instant, &'static str)>,
}

impl Placement {
    /// `own` is this member's entry in the member list, according to its state and its log.
    pub(super) fn new(
        now: Instant,
        own: Option<&Member>,
        advertised: Option<&Advertised>,
    ) -> Placement {
        let Some((own, flags)) = own.zip(advertised) else { return Placement::default() };
        let is_listed = own.peer_urls.iter().any(|url| flags.peer_urls.contains(url));
        let has_moved = own.name != flags.name && !is_listed;
        Placement {
            listed: own.peer_urls.clone(),
            listed_name: Some(own.name.clone())
                .filter(|name| !name.is_empty() && *name != flags.name),
            is_confirmed: false,
            met_at: None,
            doubt: has_moved.then_some((now, MOVED)),
        }
    }

    /// The URLs to announce instead of the advertised ones, if this process may be a clone (laws 3
    /// and 5). The list is empty if the member has joined the cluster since this process started.
    pub(crate) fn urls_in_doubt(&self) -> Option<&Vec<String>> {
        let is_renamed = self.listed_name.is_some() && !self.is_confirmed;
        Some(&self.listed).filter(|_| self.doubt.is_some() || is_renamed)
    }

    /// Clears the suspicion of being a clone: a peer has dialled this process, or nobody else has a vote.
    pub(super) fn confirm(&mut self) {
        (self.doubt, self.is_confirmed) = (None, true);
    }

    /// Notes that a member of the cluster is running, and so will dial this member.
    pub(crate) fn meet_peer(&mut self, now: Instant) {
        self.met_at.get_or_insert(now);
    }

    pub(crate) fn has_clone(&self) -> bool {
        self.doubt.is_some_and(|(_, reason)| reason == CLONE)
    }

    /// The name with which a restart would end the suspicion of being a clone (laws 1 and 5).
    /// `None` while no peer answers, because a change of name would not help then.
    pub(crate) fn name_without_doubt(&self) -> Option<&String> {
        self.listed_name
            .as_ref()
            .filter(|_| !self.is_confirmed && self.met_at.is_some() && !self.has_clone())
    }

    /// Marks this process as a suspected clone, because another process runs under its member id (law 2).
    pub(crate) fn meet_clone(&mut self, now: Instant) {
        self.meet_peer(now);
        self.doubt.get_or_insert((now, CLONE)).1 = CLONE;
    }

    /// The evidence that this process is a clone, once the suspicion has lasted long enough to
    /// fence it (law 4).
    pub(super) fn evidence(&self, now: Instant) -> Option<String> {
        let met_at = self.met_at?;
        let (_, reason) =
            self.doubt.filter(|(since, _)| now.since(met_at.max(*since)) > PATIENCE)?;
        Some(format!("{reason}, and no peer has reached this one at {}", self.listed.join(",")))
    }
}
