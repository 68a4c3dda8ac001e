//! Decodes membership changes from etcd's log.
//!
//! ```text
//! ConfChange  id=1 type=2 member=3 context=4
//! type        0 add, or promote   1 remove   2 update   3 add a learner
//! context     the member in JSON, with "isPromote" if it gets its vote
//! ```
//!
//! Not checked here: whether a change is possible. An impossible one has no effect.

use prost::Message;

use crate::error::Error;
use crate::state::{Member, field, object};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// A new member. Only the founding members of a cluster come with a name.
    Add(Member),
    Promote(u64),
    /// The member gets new peer URLs.
    Update(u64, Vec<String>),
    /// The member is removed permanently.
    Remove(u64),
}

#[derive(Clone, PartialEq, Eq, Message)]
struct ConfChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member: u64,
    #[prost(bytes = "vec", tag = "4")]
    context: Vec<u8>,
}

impl MemberChange {
    /// Decodes the data of a log entry.
    ///
    /// # Errors
    /// The data is not a change that etcd writes.
    pub fn decode(data: &[u8]) -> Result<Self, Error> {
        let change = ConfChange::decode(data)?;
        let id = change.member;
        let member = || Member::read(id, &change.context);
        Ok(match change.kind {
            0 | 3 if field(&object(&change.context)?, "isPromote")? => Self::Promote(id),
            0 | 3 => Self::Add(member()?),
            1 => Self::Remove(id),
            2 => Self::Update(id, member()?.peer_urls),
            other => {
                return Err(Error::malformed(format!(
                    "a change of members has the unknown type {other}"
                )));
            }
        })
    }
}
