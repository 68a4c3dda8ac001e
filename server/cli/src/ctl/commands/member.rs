//! The commands `member add`, `remove`, `update` and `promote`.
//!
//! `member list` is in `cluster.rs`, and `member replace` in `replace.rs`. The server decides which
//! changes are allowed, and its message is shown.
//!
//! Worked example: `member add b --peer-urls=http://h:2` prints a line such as `Member 1f added to
//! cluster 9`, in which blanks fill the ids up to 16 characters. An empty line and the four
//! variables for the start of the new member follow.

pub(super) mod operand;

use holdfast_client::client::text;
use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_settings::config::MemberUrl;
use holdfast_settings::go_notation;

use crate::ctl::client::Client;
use crate::ctl::print::{Answer, Change, NewMember};
use crate::ctl::{Session, only_operand};
use operand::MemberOperand;

pub async fn add(mut session: Session) -> Result<(), Exit> {
    let name = name_of(session.operands())?;
    let urls = urls_of(&session)?;
    let request = pb::MemberAddRequest {
        peer_ur_ls: urls.split(',').map(str::to_owned).collect(),
        is_learner: session.invocation.flags.switch("learner"),
    };
    let new = NewMember { name, urls };
    let shown = |answer| Answer::MemberAdd(answer, new.clone());
    Client::of(&mut session).await?.perform(&method::MEMBER_ADD, &request, shown).await
}

pub async fn remove(mut session: Session) -> Result<(), Exit> {
    let member = MemberOperand::of(session.operands(), id_of)?;
    let (client, id) = prepare(&mut session, member).await?;
    let shown = |answer: pb::MemberRemoveResponse| {
        changed(id, "removed from", answer.header, answer.members)
    };
    let request = pb::MemberRemoveRequest { id };
    client.perform(&method::MEMBER_REMOVE, &request, shown).await
}

pub async fn update(mut session: Session) -> Result<(), Exit> {
    let member = MemberOperand::of(session.operands(), id_of)?;
    let peer_ur_ls = urls_of(&session)?.split(',').map(str::to_owned).collect();
    let (client, id) = prepare(&mut session, member).await?;
    let shown =
        |answer: pb::MemberUpdateResponse| changed(id, "updated in", answer.header, answer.members);
    let request = pb::MemberUpdateRequest { id, peer_ur_ls };
    client.perform(&method::MEMBER_UPDATE, &request, shown).await
}

pub async fn promote(mut session: Session) -> Result<(), Exit> {
    let member = MemberOperand::of(session.operands(), id_of)?;
    let (client, id) = prepare(&mut session, member).await?;
    let shown = |answer: pb::MemberPromoteResponse| {
        changed(id, "promoted in", answer.header, answer.members)
    };
    let request = pb::MemberPromoteRequest { id };
    client.perform(&method::MEMBER_PROMOTE, &request, shown).await
}

/// The client for a change, and the member's id. A wrong output format is refused before any call.
async fn prepare(session: &mut Session, member: MemberOperand) -> Result<(Client, u64), Exit> {
    let client = Client::of(session).await?;
    client.settings.printer.text(&changed(0, "", None, Vec::new()))?;
    let id = member.id(&client).await?;
    Ok((client, id))
}

pub(super) fn changed(
    id: u64,
    what: &'static str,
    header: Option<pb::ResponseHeader>,
    members: Vec<pb::Member>,
) -> Answer {
    Answer::MemberChange(Change { id, what }, pb::MemberListResponse { header, members })
}

/// The name of a new member.
pub fn name_of(operands: &[Vec<u8>]) -> Result<Vec<u8>, Exit> {
    match operands {
        [] => Err(Exit::bad_args("member name not provided")),
        [name] => Ok(name.clone()),
        several => {
            let mut why = "too many arguments".to_owned();
            for operand in several.iter().map(|operand| String::from_utf8_lossy(operand)) {
                if operand.to_lowercase().starts_with("http") {
                    why.push_str(&format!(", did you mean --peer-urls={operand}"));
                }
            }
            Err(Exit::bad_args(why))
        }
    }
}

/// A member's id, in hexadecimal.
pub fn id_of(operands: &[Vec<u8>]) -> Result<u64, Exit> {
    let operand = only_operand(operands, "member ID is not provided")?;
    go_notation::parse_uint(&operand, 16)
        .map_err(|why| Exit::bad_args(format!("bad member ID arg ({why}), expecting ID in Hex")))
}

pub(super) fn urls_of(session: &Session) -> Result<String, Exit> {
    match session.invocation.flags.bytes("peer-urls") {
        b"" => Err(Exit::bad_args("member peer urls not provided")),
        urls => {
            let urls = text(urls)?;
            let checked = urls.split(',').try_for_each(|url| MemberUrl::parse(url).map(drop));
            checked.map_err(Exit::error)?;
            Ok(urls)
        }
    }
}
