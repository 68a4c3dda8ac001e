//! The commands `alarm list`, `alarm disarm`, `defrag`, `move-leader`, `downgrade`, `snapshot save`
//! and `endpoint hashkv`.
//!
//! Laws: 1. `alarm disarm` clears exactly the alarms that are raised, one by one; 2. a snapshot
//! gets its name only when it is complete and its hash is right, and keeps that name after a power
//! failure; 3. an endpoint that fails does not hide the others, but the exit code is 1.
//!
//! Worked example: `snapshot save f` writes `f.part`, compares its last 32 bytes with the SHA-256
//! of the rest, renames it to `f` and prints `Snapshot saved at f`.

mod progress;

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use holdfast_client::client::{Answers, DEADLINE, Failure, error_text, text};
use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::runtime::aside::start_aside;
use holdfast_settings::go_notation;
use holdfast_settings::log_options::Format;
use holdfast_storage::disk::rename_file;
use holdfast_telemetry::logging::report_step;
use pb::downgrade_request::DowngradeAction;
use rustix::fs::{Advice, fadvise};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tonic::codegen::tokio_stream;

use super::cluster::{ask_each, endpoints};
use super::member::operand::MemberOperand;
use crate::ctl::client::Client;
use crate::ctl::print::Answer;
use crate::ctl::settings::Settings;
use crate::ctl::{Session, complain, only_operand};
use progress::Progress;

pub(crate) async fn alarm_list(mut session: Session) -> Result<(), Exit> {
    session.require(0..=0, "alarm list command accepts no arguments")?;
    let request = pb::AlarmRequest::default();
    Client::of(&mut session).await?.perform(&method::ALARM, &request, Answer::Alarms).await
}

pub(crate) async fn alarm_disarm(mut session: Session) -> Result<(), Exit> {
    session.require(0..=0, "alarm disarm command accepts no arguments")?;
    let client = Client::of(&mut session).await?;
    let mut all = pb::AlarmResponse::default();
    client.settings.printer.text(&Answer::Alarms(all.clone()))?;
    let up = client.ask(&method::ALARM, &pb::AlarmRequest::default()).await?;
    for pb::AlarmMember { member_id, alarm } in up.alarms {
        let action = pb::alarm_request::AlarmAction::Deactivate.into();
        let request = pb::AlarmRequest { action, member_id, alarm };
        all.alarms.extend(client.ask(&method::ALARM, &request).await?.alarms);
    }
    client.settings.printer.show(&Answer::Alarms(all))
}

pub async fn defrag(mut session: Session) -> Result<(), Exit> {
    let settings = Settings::of(&mut session).await?;
    let mut failures = 0;
    for endpoint in endpoints(&session, &settings).await? {
        let client = Client::new(settings.for_endpoint(&endpoint))?;
        let start = Instant::now();
        let result = client.ask(&method::DEFRAGMENT, &pb::DefragmentRequest {}).await;
        let took = go_notation::duration(start.elapsed());
        match result {
            Ok(_) => {
                let line = format!("Finished defragmenting etcd member[{endpoint}]. took {took}\n");
                crate::ctl::say(line.as_bytes())?;
            }
            Err(failure) if failure.is_refusal() => return Err(failure.into()),
            Err(failure) => {
                failures += 1;
                let why = error_text(&failure.status);
                complain(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({why})\n"
                ));
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Exit::silent(Exit::ERROR)) }
}

pub async fn move_leader(mut session: Session) -> Result<(), Exit> {
    let target = MemberOperand::of(session.operands(), transferee)?;
    let settings = Settings::of(&mut session).await?;
    settings.printer.text(&Answer::MoveLeader(0, 0, pb::MoveLeaderResponse::default()))?;
    let (client, leader) = find_leader(&settings).await?;
    let target_id = target.id(&client).await?;
    let shown = |answer| Answer::MoveLeader(leader, target_id, answer);
    client.perform(&method::MOVE_LEADER, &pb::MoveLeaderRequest { target_id }, shown).await
}

/// A client for the leader's endpoint, and the leader's id. All endpoints are asked at once, so
/// that one that does not answer costs no time.
async fn find_leader(settings: &Settings) -> Result<(Client, u64), Exit> {
    let mut asked = tokio::task::JoinSet::new();
    for endpoint in &settings.endpoints {
        let client = Client::new(settings.for_endpoint(endpoint))?;
        asked.spawn(async move {
            let status = client.ask(&method::STATUS, &pb::StatusRequest {}).await?;
            let member = status.header.as_ref().map_or(0, |header| header.member_id);
            Ok::<_, Failure>((member == status.leader).then_some((client, member)))
        });
    }
    let mut failure = None;
    while let Some(ended) = asked.join_next().await {
        match ended.map_err(Exit::error)? {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => {}
            Err(why) => failure = Some(why),
        }
    }
    let given = settings.endpoints.join(" ");
    let none = Exit::bad_args(format!("no leader endpoint given at [{given}]"));
    Err(failure.map_or(none, Exit::from))
}

/// Parses the id of the new leader from the operands of `move-leader`.
pub fn transferee(operands: &[Vec<u8>]) -> Result<u64, Exit> {
    let id = only_operand(operands, "move-leader command needs 1 argument")?;
    go_notation::parse_uint(&id, 16).map_err(Exit::bad_args)
}

pub async fn downgrade(mut session: Session, action: DowngradeAction) -> Result<(), Exit> {
    let version = match action {
        DowngradeAction::Cancel => String::new(),
        _ => target_version(session.operands())?,
    };
    let request = pb::DowngradeRequest { action: action.into(), version };
    let shown = |answer| Answer::Downgrade(action, answer);
    Client::of(&mut session).await?.perform(&method::DOWNGRADE, &request, shown).await
}

fn target_version(operands: &[Vec<u8>]) -> Result<String, Exit> {
    let text = match operands {
        [] => "TARGET_VERSION not provided",
        [version] if version.is_empty() => "target version not provided",
        [version] => return Ok(text(version)?),
        _ => "too many arguments",
    };
    Err(Exit::bad_args(text))
}

/// Runs `snapshot save`. It has no time limit, unless `--command-timeout` is given.
pub(crate) async fn snapshot_save(mut session: Session) -> Result<(), Exit> {
    let path = match (session.operands(), session.invocation.flags.switch("stdout")) {
        ([path], false) => Some(PathBuf::from(OsStr::from_bytes(path))),
        ([], true) if !std::io::stdout().is_terminal() => None,
        (_, true) => {
            let text = "--stdout takes no filename, and writes to no terminal: redirect the output, \
                        and leave out the flag -t of kubectl exec";
            return Err(Exit::bad_args(text));
        }
        _ => {
            return Err(Exit::bad_args("snapshot save expects one argument <filename>"));
        }
    };
    let settings = Settings::of(&mut session).await?;
    if settings.endpoints.len() != 1 {
        let given = settings.endpoints.join(" ");
        let text =
            format!("snapshot must be requested to one selected node, not multiple [{given}]");
        return Err(Exit::new(Exit::INTERRUPTED, text));
    }
    let client = Client::new(settings.clone())?;
    let connected = client.connect().await;
    connected.map_err(|failure| Exit::new(Exit::INTERRUPTED, error_text(&failure.status)))?;
    let has_limit = session.invocation.flags.changed("command-timeout");
    let limit = if has_limit { settings.time } else { Duration::MAX };
    let late = |_| Exit::new(Exit::INTERRUPTED, DEADLINE);
    let Some(path) = path else {
        let print = |mut pieces: mpsc::Receiver<Bytes>| {
            std::iter::from_fn(|| pieces.blocking_recv())
                .try_for_each(|piece| crate::ctl::say(&piece))
        };
        let printed = async { receive(&client, open(&client).await?, print).await };
        return timeout(limit, printed).await.map_err(late)?.map(drop);
    };
    let mut part = path.clone().into_os_string();
    part.push(".part");
    let part = PathBuf::from(part);
    let saved = timeout(limit, save(&client, &part, &path)).await.map_err(late).flatten();
    let version = saved.inspect_err(|_| drop(std::fs::remove_file(&part)))?;
    let mut text = [b"Snapshot saved at ", path.as_os_str().as_bytes(), b"\n"].concat();
    if !version.is_empty() {
        text.extend_from_slice(format!("Server version {version}\n").as_bytes());
    }
    crate::ctl::say(&text)
}

/// Writes a snapshot to the temporary file `part`, checks it, and renames it to `path`. Returns the
/// server's version. Each step logs etcdctl's message, because scripts wait for those.
async fn save(client: &Client, part: &Path, path: &Path) -> Result<String, Exit> {
    // The file has all keys and the hashes of all passwords, so only its owner may read it.
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(part);
    let file = file.map_err(|cause| io("open", part, &cause))?;
    report_step(Format::Json, "created temporary db file", &[("path", &part.to_string_lossy())]);
    let (start, endpoint) = (Instant::now(), ("endpoint", client.settings.endpoints[0].as_str()));
    let stream = open(client).await?;
    report_step(Format::Json, "opened snapshot stream; downloading", &[]);
    report_step(Format::Json, "fetching snapshot", &[endpoint]);
    let place = part.to_owned();
    let (version, bytes) =
        receive(client, stream, move |pieces| write_pieces(pieces, file, &place)).await?;
    report_step(Format::Json, "completed snapshot read; closing", &[]);
    let (size, took) = (go_notation::size(bytes), go_notation::duration(start.elapsed()));
    let fields = [endpoint, ("size", &size), ("took", &took), ("etcd-version", &version)];
    report_step(Format::Json, "fetched snapshot", &fields);
    rename_file(part, path).map_err(|cause| {
        let (part, path, cause) = (part.display(), path.display(), go_notation::io_error(&cause));
        let why = format!("could not rename {part} to {path} (rename {part} {path}: {cause})");
        Exit::new(Exit::INTERRUPTED, why)
    })?;
    report_step(Format::Json, "saved", &[("path", &path.to_string_lossy())]);
    Ok(version)
}

/// Opens the stream of a snapshot, and warns if the member is fenced.
async fn open(client: &Client) -> Result<Answers<pb::SnapshotResponse>, Exit> {
    let interrupted = |failure: Failure| failure.exit(Exit::INTERRUPTED, str::to_owned);
    // An error is ignored: the snapshot call then either works, or fails with a better message.
    let status = client.patient().ask_once(&method::STATUS, &pb::StatusRequest {}).await;
    let errors = status.map(|status| status.errors).unwrap_or_default();
    let request = tokio_stream::once(pb::SnapshotRequest {});
    let stream = client.converse(&method::SNAPSHOT, request).await.map_err(interrupted)?;
    if let Some(why) = errors.iter().find_map(|error| error.strip_prefix("fenced: ")) {
        complain(&format!(
            "Warning: this snapshot is from a fenced member: {why}. It may lack writes of the \
             cluster, or have writes that the cluster lacks\n"
        ));
    }
    Ok(stream)
}

/// Passes a snapshot to `write`, on another thread. Returns the server's version, and the number
/// of bytes.
async fn receive(
    client: &Client,
    mut stream: Answers<pb::SnapshotResponse>,
    write: impl FnOnce(mpsc::Receiver<Bytes>) -> Result<(), Exit> + Send + 'static,
) -> Result<(String, u64), Exit> {
    let (mut hash, mut held, mut bytes) = (Context::new(&SHA256), Vec::new(), 0_u64);
    let (mut version, mut progress) = (String::new(), Progress::start());
    let (to_writer, pieces) = mpsc::channel(WAITING_PIECES);
    let writer = start_aside(move || write(pieces)).map_err(Exit::error)?;
    while let Some(piece) = stream.next(client).await.map_err(|failure| {
        failure.exit(Exit::INTERRUPTED, |why| format!("could not write snapshot: {why}"))
    })? {
        version = piece.version;
        bytes += piece.blob.len() as u64;
        progress.update(bytes, piece.remaining_bytes);
        // The last 32 bytes are the hash of all bytes before them.
        let (early, last) = piece.blob.split_at(piece.blob.len().saturating_sub(HASH_BYTES));
        hash.update(held.drain(..(held.len() + last.len()).saturating_sub(HASH_BYTES)).as_slice());
        hash.update(early);
        held.extend_from_slice(last);
        if to_writer.send(piece.blob).await.is_err() {
            // The writer has failed. Its error is reported below.
            break;
        }
    }
    drop(to_writer);
    writer.await?;
    if bytes % 512 != HASH_BYTES as u64 {
        let text = format!("sha256 checksum not found [bytes: {bytes}]");
        return Err(Exit::new(Exit::INTERRUPTED, text));
    }
    if held != hash.finish().as_ref() {
        let text = "expected sha256 differs from that of the snapshot";
        return Err(Exit::new(Exit::INTERRUPTED, text));
    }
    Ok((version, bytes))
}

/// Writes the pieces of a snapshot to a file, and makes it durable.
fn write_pieces(
    mut pieces: mpsc::Receiver<Bytes>,
    mut file: File,
    part: &Path,
) -> Result<(), Exit> {
    let mut unflushed = 0;
    while let Some(piece) = pieces.blocking_recv() {
        file.write_all(&piece).map_err(|cause| io("write", part, &cause))?;
        unflushed += piece.len() as u64;
        if unflushed >= FLUSHED_BYTES {
            unflushed = 0;
            file.sync_data().map_err(|cause| io("fsync", part, &cause))?;
            // Drops the file from the page cache, where it would evict the data of a local member.
            let _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
    }
    file.sync_all().map_err(|cause| io("fsync", part, &cause))
}

const HASH_BYTES: usize = 32;

/// The most pieces that are buffered while the file is being flushed. Each has 32 KiB.
const WAITING_PIECES: usize = 256;

/// The bytes between two flushes of the file. A member whose log is on the same disk waits for each
/// flush, so flushes must be short.
const FLUSHED_BYTES: u64 = 4 << 20;

fn io(what: &str, path: &Path, cause: &std::io::Error) -> Exit {
    let (path, cause) = (path.display(), go_notation::io_error(cause));
    Exit::new(Exit::INTERRUPTED, format!("could not {what} {path} ({what} {path}: {cause})"))
}

#[derive(Clone, Debug)]
pub struct Hash {
    pub endpoint: String,
    pub answer: pb::HashKvResponse,
}

pub async fn hash_kv(mut session: Session) -> Result<(), Exit> {
    let revision = session.invocation.flags.number("rev");
    let settings = Settings::of(&mut session).await?;
    settings.printer.text(&Answer::Hashes(Vec::new()))?;
    let request = pb::HashKvRequest { revision };
    let ask = async |client: Client| client.ask(&method::HASH_KV, &request).await;
    let (answers, failure) = ask_each(&session, &settings, "hash", ask).await?;
    let hash = |(endpoint, answer)| Hash { endpoint, answer };
    settings.printer.show(&Answer::Hashes(answers.into_iter().map(hash).collect()))?;
    failure.map_or(Ok(()), Err)
}
