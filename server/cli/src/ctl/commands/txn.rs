//! The command `txn`, which reads a transaction from the standard input.
//!
//! The input has three blocks of lines: the conditions, the operations if all of them hold, and the
//! operations otherwise. Each block ends with an empty line. The last one may also end with the
//! input, after a whole line.
//!
//! `compare.rs` parses the conditions, and `kv.rs` builds the requests. Laws: 1. nothing is sent
//! before all three blocks were parsed; 2. input that ends before the last block, or within a line, is
//! refused, because it may have been cut off.
//!
//! Worked example: the input has the lines `ver("a") = "0"`, empty, `put a new`, empty, `get a`,
//! empty. It writes `a` if that key does not exist, and reads it otherwise.

use std::io::BufRead;

use holdfast_client::exit::Exit;
use holdfast_client::method;
use holdfast_client::options::Caller;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_settings::{BYTE_ORDER_MARK, go_notation};
use pb::request_op::Request;

use super::{compare, kv};
use crate::ctl::client::Client;
use crate::ctl::command_line::Action;
use crate::ctl::print::Answer;
use crate::ctl::{Session, command_line};

pub async fn run(mut session: Session) -> Result<(), Exit> {
    session.require(0..=0, "txn command does not accept argument")?;
    let client = Client::of(&mut session).await?;
    // A wrong password is reported before the user types a transaction.
    if matches!(client.settings.caller, Caller::User(..)) {
        client.connect().await?;
    }
    let interactive = session.invocation.flags.switch("interactive");
    let request = read(&mut std::io::stdin().lock(), |prompt| match interactive {
        true => crate::ctl::say(format!("{prompt}\n").as_bytes()),
        false => Ok(()),
    })?;
    client.restarted().perform(&method::TXN, &request, Answer::Txn).await
}

/// Reads a transaction. `prompt` gets the name of each block before it is read.
pub fn read(
    input: &mut impl BufRead,
    prompt: impl Fn(&str) -> Result<(), Exit>,
) -> Result<pb::TxnRequest, Exit> {
    prompt("compares:")?;
    skip_mark(input)?;
    let mut request = pb::TxnRequest::default();
    while let Some(line) = line(input, false)? {
        request.compare.push(compare::parse(&line)?);
    }
    prompt("success requests (get, put, del):")?;
    request.success = ops(input, false)?;
    prompt("failure requests (get, put, del):")?;
    request.failure = ops(input, true)?;
    Ok(request)
}

/// Skips the byte order mark that some editors put at the start of a file.
fn skip_mark(input: &mut impl BufRead) -> Result<(), Exit> {
    let start = input.fill_buf().map_err(unread)?;
    if start.starts_with(BYTE_ORDER_MARK.as_bytes()) {
        input.consume(BYTE_ORDER_MARK.len());
    }
    Ok(())
}

fn unread(cause: std::io::Error) -> Exit {
    Exit::new(Exit::INVALID_INPUT, cause)
}

fn ops(input: &mut impl BufRead, is_last: bool) -> Result<Vec<pb::RequestOp>, Exit> {
    let mut ops = Vec::new();
    while let Some(line) = line(input, is_last)? {
        ops.push(pb::RequestOp { request: Some(op(&line)?) });
    }
    Ok(ops)
}

/// The next line without the blanks around it. `None` for an empty line, which ends a block. The
/// end of the input ends the last block, too.
fn line(input: &mut impl BufRead, is_last: bool) -> Result<Option<Vec<u8>>, Exit> {
    let mut line = Vec::new();
    if input.read_until(b'\n', &mut line).map_err(unread)? == 0 && !is_last {
        return Err(Exit::new(Exit::INVALID_INPUT, "EOF"));
    }
    if line.last().is_some_and(|end| *end != b'\n') {
        let text = "EOF: the input ends within a line, so it may have been cut off. Nothing was sent. \
                    End the last line with a newline";
        return Err(Exit::new(Exit::INVALID_INPUT, text));
    }
    let line = line.trim_ascii().to_vec();
    Ok((!line.is_empty()).then_some(line))
}

/// Parses one operation. A `put` must have its value as an operand, because the standard input
/// belongs to the transaction.
fn op(line: &[u8]) -> Result<Request, Exit> {
    let shown = String::from_utf8_lossy(line).into_owned();
    let words =
        go_notation::words(line).map_err(|reason| Exit::new(Exit::INVALID_INPUT, reason))?;
    if words.len() < 2 {
        let text = format!("invalid txn compare request: {shown}");
        return Err(Exit::new(Exit::INVALID_INPUT, text));
    }
    let Some((action, flags, operands)) = command_line::parse_op(&words) else {
        return Err(Exit::new(Exit::INVALID_INPUT, format!("invalid txn request: {shown}")));
    };
    let operands = &operands.all;
    match action {
        Action::Put => kv::put_request(&flags, operands, std::io::empty()).map(Request::RequestPut),
        Action::Del => {
            let request = kv::delete_request(&flags, operands)?;
            kv::warn_of_range(&flags, operands);
            Ok(Request::RequestDeleteRange(request))
        }
        _ if flags.switch("decode") || flags.switch("show-secrets") => {
            let text = "`--decode` and `--show-secrets` do not work in a transaction; use `get`";
            Err(Exit::new(Exit::INVALID_INPUT, text))
        }
        _ => kv::range_request(&flags, operands).map(Request::RequestRange),
    }
}
