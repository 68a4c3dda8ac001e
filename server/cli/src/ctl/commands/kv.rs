//! The commands `get`, `put`, `del` and `compaction`. Each builds one request from operands and
//! flags, and prints the answer.
//!
//! Transactions (`txn.rs`) build their requests with the same functions. These are pure, except
//! that the value of a `put` may come from the standard input.
//!
//! Worked example: `get --prefix /a` is the range from `/a` to `/b`, and `get --prefix ''` is the
//! range from `\0` without an end.

use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use holdfast_client::client::Failure;
use holdfast_client::exit::Exit;
use holdfast_client::{method, prefix_end};
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_settings::go_notation;
use pb::range_request::{SortOrder, SortTarget};
use tonic::codegen::tokio_stream;

use crate::ctl::client::Client;
use crate::ctl::flags::Flags;
use crate::ctl::print::kubernetes::Decoding;
use crate::ctl::print::{Answer, Format};
use crate::ctl::settings::Settings;
use crate::ctl::{Session, complain, only_operand};

pub async fn get(mut session: Session) -> Result<(), Exit> {
    let request = range_request(&session.invocation.flags, session.operands())?;
    let mut settings = Settings::of(&mut session).await?;
    let flags = &session.invocation.flags;
    let printer = &mut settings.printer;
    if flags.switch("count-only") && printer.format != Format::Fields {
        return Err(Exit::bad_args("--count-only is only for `--write-out=fields`"));
    }
    printer.value_only = flags.switch("print-value-only");
    if printer.value_only && printer.format != Format::Simple {
        return Err(Exit::bad_args("print-value-only is only for `--write-out=simple`"));
    }
    let decoding = Decoding::of(flags, *printer)?;
    let shown = |mut answer: pb::RangeResponse| {
        if let Some(decoding) = decoding {
            decoding.apply(&mut answer.kvs);
        }
        Answer::Get(answer)
    };
    let client = Client::new(settings)?;
    if !flags.switch("stream") {
        return client.perform(&method::RANGE, &request, shown).await;
    }
    let printer = client.settings.printer;
    printer.text(&Answer::Get(pb::RangeResponse::default()))?;
    let answer = client.persist(|| in_pieces(&client, &request)).await?;
    printer.show(&shown(answer))
}

/// Reads a range with RangeStream. Nothing is printed until the range is complete, so that the read
/// can be restarted on another member.
async fn in_pieces(
    client: &Client,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, Failure> {
    let request = tokio_stream::once(request.clone());
    let mut pieces = client.converse(&method::RANGE_STREAM, request).await?;
    let mut whole = pb::RangeResponse::default();
    while let Some(piece) = pieces.next(client).await? {
        merge(&mut whole, piece.range_response.unwrap_or_default());
    }
    Ok(whole)
}

/// Appends a piece of a range to those before it, as Protocol Buffers merges messages.
pub fn merge(whole: &mut pb::RangeResponse, piece: pb::RangeResponse) {
    whole.header = piece.header.or(whole.header.take());
    whole.kvs.extend(piece.kvs);
    whole.more |= piece.more;
    if piece.count != 0 {
        whole.count = piece.count;
    }
}

pub async fn put(mut session: Session) -> Result<(), Exit> {
    let request = put_request(&session.invocation.flags, session.operands(), std::io::stdin())?;
    Client::of(&mut session).await?.perform(&method::PUT, &request, Answer::Put).await
}

/// Runs `del`. Without `--range`, it waits before it deletes the range between two operands.
pub async fn del(mut session: Session) -> Result<(), Exit> {
    let request = delete_request(&session.invocation.flags, session.operands())?;
    warn_of_range(&session.invocation.flags, session.operands());
    Client::of(&mut session).await?.perform(&method::DELETE_RANGE, &request, Answer::Del).await
}

/// Runs `compaction`. Its output has only one format.
pub async fn compaction(mut session: Session) -> Result<(), Exit> {
    let request = compaction_request(&session.invocation.flags, session.operands())?;
    Client::of(&mut session).await?.ask(&method::COMPACT, &request).await?;
    crate::ctl::say(format!("compacted revision {}\n", request.revision).as_bytes())
}

pub fn range_request(flags: &Flags, operands: &[Vec<u8>]) -> Result<pb::RangeRequest, Exit> {
    let Some(key) = operands.first() else {
        let text = "get command needs one argument as key and an optional argument as range_end";
        return Err(Exit::bad_args(text));
    };
    one_of(flags, "prefix", "from-key")?;
    one_of(flags, "keys-only", "count-only")?;
    let serializable = is_serializable(flags.text("consistency"))?;
    let (key, range_end) = span(flags, key, operands.get(1))?;
    let order = sort_order(flags.text("order"))?;
    let target = sort_target(flags.text("sort-by"))?;
    Ok(pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        limit: flags.number("limit"),
        revision: flags.number("rev").max(0),
        sort_order: i32::from(implied_order(order, target)),
        sort_target: i32::from(target),
        serializable,
        keys_only: flags.switch("keys-only"),
        count_only: flags.switch("count-only"),
        min_mod_revision: flags.number("min-mod-rev").max(0),
        max_mod_revision: upper(flags, "Mod", "min-mod-rev", "max-mod-rev")?,
        min_create_revision: flags.number("min-create-rev").max(0),
        max_create_revision: upper(flags, "Create", "min-create-rev", "max-create-rev")?,
    })
}

/// etcd's client omits the order if it is the default one: ascending by key.
fn implied_order(order: SortOrder, target: SortTarget) -> SortOrder {
    match (order, target) {
        (SortOrder::Ascend, SortTarget::Key) => SortOrder::None,
        _ => order,
    }
}

fn upper(flags: &Flags, what: &str, min: &str, max: &str) -> Result<i64, Exit> {
    let (min, max) = (flags.number(min), flags.number(max));
    if max > 0 && min > max {
        let text = format!("getMin{what}Rev(={min}) > getMax{what}Rev(={max})");
        return Err(Exit::new(Exit::BAD_FEATURE, text));
    }
    Ok(max.max(0))
}

fn sort_order(text: &str) -> Result<SortOrder, Exit> {
    match text.to_uppercase().as_str() {
        "" => Ok(SortOrder::None),
        "ASCEND" => Ok(SortOrder::Ascend),
        "DESCEND" => Ok(SortOrder::Descend),
        _ => Err(Exit::new(Exit::BAD_FEATURE, format!("bad sort order {text}"))),
    }
}

fn sort_target(text: &str) -> Result<SortTarget, Exit> {
    match text.to_uppercase().as_str() {
        "" | "KEY" => Ok(SortTarget::Key),
        "CREATE" => Ok(SortTarget::Create),
        "MODIFY" => Ok(SortTarget::Mod),
        "VALUE" => Ok(SortTarget::Value),
        "VERSION" => Ok(SortTarget::Version),
        _ => Err(Exit::new(Exit::BAD_FEATURE, format!("bad sort target {text}"))),
    }
}

/// Parses `--consistency`. True for a serializable read, which one member answers alone.
pub fn is_serializable(text: &str) -> Result<bool, Exit> {
    match text {
        "s" => Ok(true),
        "l" => Ok(false),
        _ => {
            let text = format!("unknown consistency flag {}", go_notation::quote(text));
            Err(Exit::new(Exit::BAD_FEATURE, text))
        }
    }
}

/// Builds the request of a `put`. If no operand gives the value, it is read from `input`.
pub fn put_request(
    flags: &Flags,
    operands: &[Vec<u8>],
    input: impl Read,
) -> Result<pb::PutRequest, Exit> {
    let needs =
        || Exit::bad_args("put command needs 1 argument and input from stdin or 2 arguments");
    let key = operands.first().ok_or_else(needs)?;
    let ignore_value = flags.switch("ignore-value");
    if ignore_value && operands.len() > 1 {
        return Err(Exit::bad_args("put command needs only 1 argument when 'ignore-value' is set"));
    }
    let value = match operands.get(1) {
        _ if ignore_value => Vec::new(),
        Some(value) => value.clone(),
        None => read_value(input).ok_or_else(needs)?,
    };
    let lease = go_notation::parse_int(flags.text("lease"), 16).map_err(|reason| {
        Exit::bad_args(format!("bad lease ID ({reason}), expecting ID in Hex"))
    })?;
    Ok(pb::PutRequest {
        key: key.clone().into(),
        value: value.into(),
        lease,
        prev_kv: flags.switch("prev-kv"),
        ignore_value,
        ignore_lease: flags.switch("ignore-lease"),
    })
}

fn read_value(mut input: impl Read) -> Option<Vec<u8>> {
    let mut value = Vec::new();
    input.read_to_end(&mut value).ok()?;
    (!value.is_empty()).then_some(value)
}

pub fn delete_request(flags: &Flags, operands: &[Vec<u8>]) -> Result<pb::DeleteRangeRequest, Exit> {
    let ([key] | [key, _]) = operands else {
        let text = "del command needs one argument as key and an optional argument as range_end";
        return Err(Exit::bad_args(text));
    };
    one_of(flags, "prefix", "from-key")?;
    let (key, range_end) = span(flags, key, operands.get(1))?;
    let prev_kv = flags.switch("prev-kv");
    Ok(pb::DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv })
}

/// Warns and waits before a range is deleted, because the two operands may have been meant as two keys.
pub(crate) fn warn_of_range(flags: &Flags, operands: &[Vec<u8>]) {
    let [key, end] = operands else { return };
    if flags.switch("range") {
        return;
    }
    complain(&format!(
        "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next \
         2 seconds to cancel. You can provide `--range` flag to avoid the delay.\n",
        go_notation::quote_bytes(key),
        go_notation::quote_bytes(end)
    ));
    std::thread::sleep(RANGE_DELAY);
}

const RANGE_DELAY: Duration = Duration::from_secs(2);

pub(crate) fn compaction_request(
    flags: &Flags,
    operands: &[Vec<u8>],
) -> Result<pb::CompactionRequest, Exit> {
    let revision = only_operand(operands, "compaction command needs 1 argument")?;
    let revision = go_notation::parse_int(&revision, 10).map_err(Exit::error)?;
    Ok(pb::CompactionRequest { revision, physical: flags.switch("physical") })
}

fn one_of(flags: &Flags, one: &str, other: &str) -> Result<(), Exit> {
    if flags.switch(one) && flags.switch(other) {
        let text = format!("`--{one}` and `--{other}` cannot be set at the same time, choose one");
        return Err(Exit::bad_args(text));
    }
    Ok(())
}

/// The first key and the range end for the operands and flags.
fn span(flags: &Flags, key: &[u8], end: Option<&Vec<u8>>) -> Result<(Vec<u8>, Vec<u8>), Exit> {
    let (prefix, from_key) = (flags.switch("prefix"), flags.switch("from-key"));
    if end.is_some() && (prefix || from_key) {
        let text = "too many arguments, only accept one argument when `--prefix` or `--from-key` \
                    is set";
        return Err(Exit::bad_args(text));
    }
    if !prefix && !from_key {
        return Ok((key.to_vec(), end.cloned().unwrap_or_default()));
    }
    let first = if key.is_empty() { vec![0] } else { key.to_vec() };
    let end = if prefix && !key.is_empty() { prefix_end(key) } else { vec![0] };
    Ok((first, end))
}

/// The first key and the end of the range of all keys that start with `prefix`.
pub fn under(prefix: &[u8]) -> (Bytes, Bytes) {
    match prefix {
        [] => (vec![0].into(), vec![0].into()),
        _ => (prefix.to_vec().into(), prefix_end(prefix).into()),
    }
}
