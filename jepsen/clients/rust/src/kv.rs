//! Keys: put, range, stream, transaction, delete, compaction.

use etcd_client::{
    Client, CompactionOptions, Compare, CompareOp, DeleteOptions, GetOptions, PutOptions,
    SortOrder, SortTarget, Txn, TxnOp, TxnOpResponse,
};

use crate::{Outcome, PREFIX, expect};

const A: &str = "clients/rust/a";

pub async fn put(client: &mut Client) -> Outcome {
    client.delete(PREFIX, Some(DeleteOptions::new().with_prefix())).await?;
    client.put(A, "1", None).await?;
    let answer = client.put(A, "2", Some(PutOptions::new().with_prev_key())).await?;
    let before = answer.prev_key().map(|kv| kv.value().to_vec());
    expect(before.as_deref() == Some(b"1"), "what was there", before)
}

pub async fn range(client: &mut Client) -> Outcome {
    client.put("clients/rust/b", "b", None).await?;
    client.put("clients/rust/c", "c", None).await?;
    let options = GetOptions::new().with_prefix().with_limit(2);
    let options = options.with_sort(SortTarget::Key, SortOrder::Descend);
    let answer = client.get(PREFIX, Some(options)).await?;
    let first = answer.kvs().first().map(|kv| kv.key().to_vec());
    let whole = answer.kvs().len() == 2 && answer.count() == 3 && answer.more();
    expect(
        whole && first.as_deref() == Some(b"clients/rust/c"),
        "two of three, last first",
        answer,
    )?;
    let now = client.get(A, None).await?;
    let created = now.kvs().first().ok_or("the key is gone")?.create_revision();
    let before = client.get(A, Some(GetOptions::new().with_revision(created))).await?;
    let value = before.kvs().first().map(|kv| kv.value().to_vec());
    expect(value.as_deref() == Some(b"1"), "the first value at its revision", value)
}

/// The same range in one answer and in pieces.
pub async fn stream(client: &mut Client) -> Outcome {
    let options = GetOptions::new().with_prefix();
    let whole = client.get(PREFIX, Some(options.clone())).await?;
    let mut pieces = client.kv_client().get_stream(PREFIX, Some(options)).await?;
    let mut streamed = Vec::new();
    while let Some(piece) = pieces.message().await? {
        streamed.extend(piece.kvs().iter().map(|kv| (kv.key().to_vec(), kv.mod_revision())));
    }
    let same =
        whole.kvs().iter().map(|kv| (kv.key().to_vec(), kv.mod_revision())).eq(streamed.clone());
    expect(same, "the same keys", streamed)
}

pub async fn txn(client: &mut Client) -> Outcome {
    let swap = |from: &str, to: &str| {
        Txn::new()
            .when([Compare::value(A, CompareOp::Equal, from)])
            .and_then([TxnOp::put(A, to, None)])
            .or_else([TxnOp::get(A, None)])
    };
    let done = client.txn(swap("2", "3")).await?;
    expect(done.succeeded(), "a swap that holds", done)?;
    let refused = client.txn(swap("2", "4")).await?;
    let found = refused.op_responses().into_iter().find_map(|response| match response {
        TxnOpResponse::Get(answer) => answer.kvs().first().map(|kv| kv.value().to_vec()),
        _ => None,
    });
    let holds = !refused.succeeded() && found.as_deref() == Some(b"3");
    expect(holds, "a swap that does not hold", found)
}

pub async fn delete(client: &mut Client) -> Outcome {
    let options = DeleteOptions::new().with_prefix().with_prev_key();
    let answer = client.delete(PREFIX, Some(options)).await?;
    let three = answer.deleted() == 3 && answer.prev_kvs().len() == 3;
    expect(three, "three keys deleted", answer)
}

pub async fn compaction(client: &mut Client) -> Outcome {
    let answer = client.put(A, "last", None).await?;
    let last = answer.header().ok_or("an answer without a header")?.revision();
    client.compact(last, Some(CompactionOptions::new().with_physical())).await?;
    let old = client.get(A, Some(GetOptions::new().with_revision(last - 1))).await;
    let text = old.err().map(|error| error.to_string()).unwrap_or_default();
    let compacted = text.contains("required revision has been compacted");
    expect(compacted, "a read below the compaction", text)
}
