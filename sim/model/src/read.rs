//! Reads outside the log, as a member with the newest state answers or refuses them.
//!
//! Leaves out reads that wait and see a later state. For those, the checkers compare an answer with
//! the state at the revision in its header.
//!
//! Worked example: the newest revision is 9, and the compacted revision is 5. A range at revision 4
//! is refused as compacted, and one at revision 10 as in the future. A range at revision -1 reads
//! revision 9, but inside a transaction it is refused as compacted.

use holdfast_core::api::query::{AnswerBody, Query};
use holdfast_core::api::request::Range;

use super::{Model, Verdict, txn};

impl Model {
    /// The answer to a range, or to a transaction of ranges. `None` for other requests.
    pub fn read(&self, query: &Query) -> Option<Verdict> {
        let refused = match query {
            // A revision of 0 or less means the newest revision.
            Query::Range(range) => {
                txn::check_range(self, &Range { revision: range.revision.max(0), ..range.clone() })
            }
            Query::Txn(txn) if txn::has_only_ranges(txn) => txn::check_taken(self, txn),
            _ => return None,
        };
        Some(refused.map(|()| {
            let body = match query {
                Query::Range(range) => AnswerBody::Range(self.range(self.revision, range)),
                Query::Txn(txn) => AnswerBody::Txn(self.read_txn(self.revision, txn)),
                other => unreachable!("{other:?} is no read"),
            };
            (self.revision, body)
        }))
    }
}
