//! Remembers the address of a *twin*: a second process with a peer's id, such as a clone of its machine.
//!
//! A twin is *proven* when the peer answers while the twin runs. The twin may start again while the peer is down,
//! and would then look like the peer at a new address. So its address stays refused until the member list has it.

use holdfast_core::id::Incarnation;
use holdfast_net::peer::Refusal;

const PROVEN: Refusal = Refusal::Twin { is_proven: true };

#[derive(Default)]
pub(super) struct Clones {
    /// The run and the URLs of the last twin. They are noted before the proof, because a twin gives the peer's
    /// URLs in place of its own once any member has refused it as proven.
    suspect: Option<(Incarnation, Vec<String>)>,
    proven_urls: Option<Vec<String>>,
}

impl Clones {
    /// Returns the reason to refuse a process. `unlisted` has its URLs if the member list has none of them.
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
