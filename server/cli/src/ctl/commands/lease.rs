//! The commands `lease grant`, `revoke`, `timetolive`, `list` and `keep-alive`.
//!
//! Ids are hexadecimal. [`holdfast_client::keeper`] keeps a lease alive.
//!
//! Worked example: `lease keep-alive 70f3` prints a line every third of the lease's TTL. When the
//! lease is revoked, it prints `lease 00000000000070f3 expired or revoked.`

use holdfast_client::exit::Exit;
use holdfast_client::keeper::{Keeper, Renewal};
use holdfast_client::{keeper, method};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_settings::go_notation;

use crate::ctl::client::Client;
use crate::ctl::print::{Answer, Format, simple};
use crate::ctl::{Session, only_operand};

pub async fn grant(mut session: Session) -> Result<(), Exit> {
    let ttl = grant_ttl(session.operands())?;
    let client = Client::of(&mut session).await?;
    client.settings.printer.text(&Answer::Grant(pb::LeaseGrantResponse::default()))?;
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let answer = client.ask(&method::LEASE_GRANT, &request).await;
    let answer = answer.map_err(|failure| {
        failure.exit(Exit::ERROR, |why| format!("failed to grant lease ({why})"))
    })?;
    client.settings.printer.show(&Answer::Grant(answer))
}

pub fn grant_ttl(operands: &[Vec<u8>]) -> Result<i64, Exit> {
    let ttl = only_operand(operands, "lease grant command needs TTL argument")?;
    go_notation::parse_int(&ttl, 10).map_err(|reason| Exit::bad_args(format!("bad TTL ({reason})")))
}

pub async fn revoke(mut session: Session) -> Result<(), Exit> {
    let id = lease_id(session.operands(), "lease revoke command needs 1 argument")?;
    let client = Client::of(&mut session).await?;
    client.settings.printer.text(&Answer::Revoke(id, pb::LeaseRevokeResponse::default()))?;
    let request = pb::LeaseRevokeRequest { id };
    let answer = client.ask(&method::LEASE_REVOKE, &request).await;
    let answer = answer.map_err(|failure| {
        failure.exit(Exit::ERROR, |why| format!("failed to revoke lease ({why})"))
    })?;
    client.settings.printer.show(&Answer::Revoke(id, answer))
}

pub async fn time_to_live(mut session: Session) -> Result<(), Exit> {
    let needs = "lease timetolive command needs lease ID as argument";
    let id = lease_id(session.operands(), needs)?;
    let keys = session.invocation.flags.switch("keys");
    let request = pb::LeaseTimeToLiveRequest { id, keys };
    let client = Client::of(&mut session).await?;
    let shown = |answer| Answer::TimeToLive(answer, keys);
    client.perform(&method::LEASE_TIME_TO_LIVE, &request, shown).await.map_err(disconnected)
}

pub async fn list(mut session: Session) -> Result<(), Exit> {
    let client = Client::of(&mut session).await?;
    let request = pb::LeaseLeasesRequest {};
    client.perform(&method::LEASE_LEASES, &request, Answer::Leases).await.map_err(disconnected)
}

/// Replaces the general exit code with `BAD_CONNECTION`, as etcdctl does for failed lease calls.
fn disconnected(exit: Exit) -> Exit {
    match exit.code {
        Exit::ERROR => Exit::new(Exit::BAD_CONNECTION, exit.sentence()),
        _ => exit,
    }
}

/// Parses the only operand as a lease id. `needs` is the error if there is not exactly one.
pub fn lease_id(operands: &[Vec<u8>], needs: &str) -> Result<i64, Exit> {
    go_notation::parse_int(&only_operand(operands, needs)?, 16).map_err(|reason| {
        Exit::bad_args(format!("bad lease ID arg ({reason}), expecting ID in Hex"))
    })
}

pub async fn keep_alive(mut session: Session) -> Result<(), Exit> {
    let needs = "lease keep-alive command needs lease ID as argument";
    let id = lease_id(session.operands(), needs)?;
    let client = Client::of(&mut session).await?;
    let printer = client.settings.printer;
    printer.text(&Answer::KeepAlive(pb::LeaseKeepAliveResponse::default()))?;
    if session.invocation.flags.switch("once") {
        let renewed = client.persist(|| keeper::renew_once(&client, id)).await;
        return match renewed.map_err(|failure| disconnected(failure.into()))? {
            answer if answer.ttl > 0 => printer.show(&Answer::KeepAlive(answer)),
            _ => Err(Exit::new(Exit::BAD_CONNECTION, "etcdserver: requested lease not found")),
        };
    }
    client.connect().await?;
    let mut keeper = Keeper::new(&client, id, None);
    while let Renewal::Done(answer) = keeper.next().await {
        printer.show(&Answer::KeepAlive(answer))?;
    }
    match printer.format {
        Format::Simple => crate::ctl::say(simple::lost(id).as_bytes()),
        _ => Ok(()),
    }
}
