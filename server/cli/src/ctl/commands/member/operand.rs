//! Finds the member that a word means: its name, or its id in any form that is printed.
//!
//! Laws: 1. a word must match a whole name or id; 2. a word that matches several members is
//! refused; 3. in etcdctl's commands, a member's hexadecimal id always means that member, whatever
//! the others are called.
//!
//! Worked example: `m1`, `1f`, `n1f`, `0x1f` and `31` all mean the member m1 with the id 31. If
//! another member is called `n1f`, that word is refused.

use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_net::proto::etcdserverpb as pb;
use tonic::Code;

use crate::ctl::client::Client;
use crate::ctl::complain;

/// An operand that names a member, in one of etcdctl's commands.
pub(crate) struct MemberOperand {
    word: String,
    /// The operand parsed as a hexadecimal id, as etcdctl does. It is used if no member matches.
    hex: Result<u64, Exit>,
}

impl MemberOperand {
    /// Reads the operand. `parse` is etcdctl's check, which accepts only a hexadecimal id.
    pub(crate) fn of(
        operands: &[Vec<u8>],
        parse: impl Fn(&[Vec<u8>]) -> Result<u64, Exit>,
    ) -> Result<MemberOperand, Exit> {
        let word = match operands {
            [word] => String::from_utf8(word.clone()).unwrap_or_default(),
            _ => String::new(),
        };
        match parse(operands) {
            Err(exit) if word.is_empty() => Err(exit),
            hex => Ok(MemberOperand { word, hex }),
        }
    }

    /// Asks the cluster for the member's id.
    pub(crate) async fn id(self, client: &Client) -> Result<u64, Exit> {
        let list = async |linearizable| {
            let request = pb::MemberListRequest { linearizable };
            client.ask(&method::MEMBER_LIST, &request).await.map(|list| list.members)
        };
        // A hexadecimal id must work even if listing the members lacks a quorum or the permission.
        if let Ok(id) = self.hex {
            match list(false).await {
                Ok(members) if members.iter().any(|member| member.id == id) => return Ok(id),
                Ok(members) if members.iter().any(|member| matches(member, &self.word)) => {}
                Err(failure)
                    if failure.is_login || failure.status.code() == Code::DeadlineExceeded =>
                {
                    return Err(failure.into());
                }
                _ => return Ok(id),
            }
        }
        // This read is linearizable, because in a stale list a name can belong to another member.
        let members = list(true).await?;
        match find(&members, &self.word).map_err(Exit::bad_args)? {
            Some(member) => Ok(member.id),
            None => {
                complain(&format!("{}\n", unknown(&members, &self.word)));
                self.hex
            }
        }
    }
}

/// The member with this name or id, if there is one.
///
/// # Errors
/// The word matches several members.
pub(crate) fn find<'a>(
    members: &'a [pb::Member],
    word: &str,
) -> Result<Option<&'a pb::Member>, String> {
    let found: Vec<_> = members.iter().filter(|member| matches(member, word)).collect();
    match found[..] {
        [] => Ok(None),
        [member] => Ok(Some(member)),
        _ => Err(format!(
            "several members have the name or id {word:?}: use one of the ids {}",
            listed(found)
        )),
    }
}

/// The message for a word that matches no member.
pub(crate) fn unknown(members: &[pb::Member], word: &str) -> String {
    format!("no member has the name or id {word:?}: the members are {}", listed(members))
}

fn matches(member: &pb::Member, word: &str) -> bool {
    let digits = ["n", "0x", "0X"].iter().find_map(|prefix| word.strip_prefix(prefix));
    let ids = [u64::from_str_radix(digits.unwrap_or(word), 16), word.parse()];
    // A member that has not started has an empty name. A gRPC proxy lists itself with the id 0.
    !word.is_empty() && member.id != 0 && (member.name == word || ids.contains(&Ok(member.id)))
}

fn listed<'a>(members: impl IntoIterator<Item = &'a pb::Member>) -> String {
    let each = members.into_iter().map(|member| format!("{:#x} ({:?})", member.id, member.name));
    each.collect::<Vec<_>>().join(", ")
}
