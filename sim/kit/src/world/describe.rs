//! Puts requests and answers into a few words. Other messages, such as those with passwords, show
//! only their size.

use holdfast_net::call::Method;
use holdfast_net::proto::{etcdserverpb as pb, mvccpb, v3lockpb};
use pb::request_op::Request;
use pb::response_op::Response;
use pb::watch_request::RequestUnion;
use prost::Message;

const SHOWN_BYTES_MAX: usize = 48;
const SHOWN_ITEMS_MAX: usize = 4;

pub(super) fn request(method: Method, message: &[u8]) -> String {
    let lease = |id: i64| format!("lease {id:x}");
    match method {
        Method::Range => show(message, |it: pb::RangeRequest| range(&it)),
        Method::Put => show(message, |it: pb::PutRequest| pair(&it.key, &it.value)),
        Method::DeleteRange => {
            show(message, |it: pb::DeleteRangeRequest| keys(&it.key, &it.range_end))
        }
        Method::Txn => show(message, |it: pb::TxnRequest| {
            let (then, otherwise) = (list(&it.success, operation), list(&it.failure, operation));
            format!("if {} then {then} else {otherwise}", list(&it.compare, condition))
        }),
        Method::Compact => show(message, |it: pb::CompactionRequest| format!("at {}", it.revision)),
        Method::Watch => show(message, |it: pb::WatchRequest| match it.request_union {
            Some(RequestUnion::CreateRequest(it)) => match it.start_revision {
                0 => format!("{} from now", keys(&it.key, &it.range_end)),
                start => format!("{} from revision {start}", keys(&it.key, &it.range_end)),
            },
            Some(RequestUnion::CancelRequest(_)) => "cancel".to_owned(),
            _ => "progress".to_owned(),
        }),
        Method::LeaseGrant => show(message, |it: pb::LeaseGrantRequest| format!("{} s", it.ttl)),
        Method::LeaseRevoke => show(message, |it: pb::LeaseRevokeRequest| lease(it.id)),
        Method::LeaseKeepAlive => show(message, |it: pb::LeaseKeepAliveRequest| lease(it.id)),
        Method::Lock => show(message, |it: v3lockpb::LockRequest| text(&it.name)),
        _ => size(message),
    }
}

pub(super) fn answer(method: Method, message: &[u8]) -> String {
    let lease = |id: i64, ttl: i64| format!("lease {id:x} has {ttl} s");
    match method {
        Method::Range => show(message, |it: pb::RangeResponse| at(&found(&it), it.header)),
        Method::Put => show(message, |it: pb::PutResponse| at("done", it.header)),
        Method::DeleteRange => show(message, |it: pb::DeleteRangeResponse| {
            at(&format!("{} deleted", it.deleted), it.header)
        }),
        Method::Txn => show(message, |it: pb::TxnResponse| at(&outcome(&it), it.header)),
        Method::Watch => show(message, |it: pb::WatchResponse| match it.compact_revision {
            0 if it.canceled => format!("cancelled {}", it.cancel_reason),
            0 if it.created => at("created", it.header),
            0 => at(&list(&it.events, event), it.header),
            revision => format!("compacted at revision {revision}"),
        }),
        Method::LeaseGrant => show(message, |it: pb::LeaseGrantResponse| lease(it.id, it.ttl)),
        Method::LeaseRevoke => show(message, |it: pb::LeaseRevokeResponse| at("done", it.header)),
        Method::LeaseKeepAlive => {
            show(message, |it: pb::LeaseKeepAliveResponse| lease(it.id, it.ttl))
        }
        Method::Lock => show(message, |it: v3lockpb::LockResponse| at(&text(&it.key), it.header)),
        _ => size(message),
    }
}

fn show<M: Message + Default>(message: &[u8], words: impl FnOnce(M) -> String) -> String {
    M::decode(message).map_or_else(|_| "(too long to show)".to_owned(), words)
}

fn size(message: &[u8]) -> String {
    format!("({} bytes)", message.len())
}

fn condition(compare: &pb::Compare) -> String {
    use pb::compare::TargetUnion::*;
    let operand = match &compare.target_union {
        Some(Value(value)) => text(value),
        Some(Version(it) | CreateRevision(it) | ModRevision(it) | Lease(it)) => it.to_string(),
        None => "0".to_owned(),
    };
    format!("{:?}({}) {:?} {operand}", compare.target(), text(&compare.key), compare.result())
}

fn operation(op: &pb::RequestOp) -> String {
    match &op.request {
        Some(Request::RequestRange(it)) => format!("get {}", range(it)),
        Some(Request::RequestPut(it)) => format!("put {}", pair(&it.key, &it.value)),
        Some(Request::RequestDeleteRange(it)) => format!("delete {}", keys(&it.key, &it.range_end)),
        _ => "txn".to_owned(),
    }
}

fn range(request: &pb::RangeRequest) -> String {
    let keys = keys(&request.key, &request.range_end);
    let past = (request.revision > 0).then(|| format!(" at revision {}", request.revision));
    let stale = if request.serializable { " serializable" } else { "" };
    format!("{keys}{}{stale}", past.unwrap_or_default())
}

fn found(answer: &pb::RangeResponse) -> String {
    list(&answer.kvs, |kv| pair(&kv.key, &kv.value))
}

/// Describes which branch of a transaction ran, and what it read.
fn outcome(answer: &pb::TxnResponse) -> String {
    let reads = answer.responses.iter().filter_map(|op| match op.response.as_ref()? {
        Response::ResponseRange(it) => Some(format!(", read {}", found(it))),
        Response::ResponseTxn(it) => Some(format!(", txn ({})", outcome(it))),
        _ => None,
    });
    format!("{}{}", answer.succeeded, String::from_iter(reads))
}

fn event(event: &mvccpb::Event) -> String {
    let kv = event.kv.clone().unwrap_or_default();
    match event.r#type() {
        mvccpb::event::EventType::Put => pair(&kv.key, &kv.value),
        mvccpb::event::EventType::Delete => format!("{} deleted", text(&kv.key)),
    }
}

fn at(what: &str, header: Option<pb::ResponseHeader>) -> String {
    format!("{what} at revision {}", header.unwrap_or_default().revision)
}

fn list<T>(items: &[T], words: impl Fn(&T) -> String) -> String {
    let mut shown = Vec::from_iter(items.iter().take(SHOWN_ITEMS_MAX).map(words));
    if items.len() > shown.len() {
        shown.push(format!("{} more", items.len() - shown.len()));
    }
    format!("[{}]", shown.join(", "))
}

fn keys(start: &[u8], end: &[u8]) -> String {
    if end.is_empty() { text(start) } else { format!("{}..{}", text(start), text(end)) }
}

fn pair(key: &[u8], value: &[u8]) -> String {
    format!("{}={}", text(key), text(value))
}

fn text(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    format!("{}{}", shown.escape_ascii(), if rest.is_empty() { "" } else { "…" })
}
