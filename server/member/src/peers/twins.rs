//! Remembers the address of a process that has run beside a peer under its id.
//!
//! A clone forgets its doubt when it starts again, and its original may be down by then. So the address of a
//! proven twin stays refused until the member list has it.

use holdfast_core::id::Incarnation;
use holdfast_net::peer::Refusal;

const PROVEN: Refusal = Refusal::Twin { is_proven: true };

/// The twins of one peer.
#[derive(Default)]
pub(super) struct Twins {
    /// The last twin that has named its own URLs. It names the listed ones as soon as any member has proven it.
    suspect: Option<(Incarnation, Vec<String>)>,
    proven_urls: Option<Vec<String>>,
}

impl Twins {
    /// Returns the reason to refuse a process. `unlisted` has its URLs if the member list has none of them.
    pub(super) fn judge(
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
