//! Remembers the address of a *clone*: a second process with a peer's id, such as one on a copy of
//! the peer's machine.
//!
//! A clone is *proven* when the real peer answers while the clone runs. The clone may restart while
//! the peer is down, and would then look like the peer at a new address. So the clone's address
//! stays refused until the member list has it.

use holdfast_core::id::Incarnation;
use holdfast_net::peer::Refusal;

const PROVEN: Refusal = Refusal::Twin { is_proven: true };

#[derive(Default)]
pub(super) struct Clones {
    /// The incarnation and URLs of the last suspected clone. They are recorded before the proof,
    /// because a clone advertises the real peer's URLs once any member has refused it as proven.
    suspect: Option<(Incarnation, Vec<String>)>,
    proven_urls: Option<Vec<String>>,
}

impl Clones {
    /// The reason to refuse a process, if any. `unlisted` is its URLs if none is in the member list.
    pub(super) fn refusal_of(
        &mut self,
        objection: Option<Refusal>,
        run: Incarnation,
        unlisted: Option<&[String]>,
    ) -> Option<Refusal> {
        if let (Some(Refusal::Twin { .. }), Some(urls)) = (objection, unlisted) {
            self.suspect = Some((run, urls.to_vec()));
        }
        if objection == Some(PROVEN)
            && let Some((_, urls)) = self.suspect.take_if(|(suspect, _)| *suspect == run)
        {
            self.proven_urls = Some(urls);
        }
        let is_known = unlisted.is_some() && unlisted == self.proven_urls.as_deref();
        objection.or(is_known.then_some(PROVEN))
    }
}
