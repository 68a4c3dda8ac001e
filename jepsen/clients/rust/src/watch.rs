//! Watches: past events from a revision on, then live events, each with its previous pair.

use etcd_client::{Client, WatchOptions};

use crate::{Outcome, expect};

const A: &str = "clients/rust/a";

pub async fn watch(client: &mut Client) -> Outcome {
    let now = client.get(A, None).await?;
    let start = now.kvs().first().ok_or("the key is gone")?.create_revision();
    let options = WatchOptions::new().with_start_revision(start).with_prev_key();
    let mut changes = client.watch(A, Some(options)).await?;
    client.put(A, "live", None).await?;
    let (mut seen, mut before) = (Vec::new(), Vec::new());
    while seen.len() < 4 {
        let answer = changes.message().await?.ok_or("the watch ended")?;
        for event in answer.events() {
            seen.extend(event.kv().map(|kv| String::from_utf8_lossy(kv.value()).into_owned()));
            before
                .extend(event.prev_kv().map(|kv| String::from_utf8_lossy(kv.value()).into_owned()));
        }
    }
    let holds = seen == ["1", "2", "3", "live"] && before == ["1", "2", "3"];
    expect(holds, "history, then live, each with what was there", (seen, before))
}
