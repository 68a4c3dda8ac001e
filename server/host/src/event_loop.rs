//! The event loop of a thread that runs the driver or an edge.

use std::time::Duration;

use holdfast_telemetry::metrics::HEAP;
use tokio::runtime::{Builder, Runtime};

const COLLECTION_PERIOD: Duration = Duration::from_secs(10);

pub(crate) fn new() -> std::io::Result<Runtime> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        // Lower than tokio's default of 61, because connections read many frames between two checks
        // of timers and sockets.
        .event_interval(31)
        .build()?;
    if let Some(heap) = HEAP.get() {
        runtime.spawn(collect_periodically(heap.collect));
    }
    Ok(runtime)
}

/// Each memory page of the allocator belongs to one thread. Only that thread can free the page, and
/// does so while it allocates. So after a burst, an idle thread would keep the pages that other
/// threads have emptied.
async fn collect_periodically(collect: fn()) {
    loop {
        collect();
        tokio::time::sleep(COLLECTION_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use holdfast_telemetry::metrics::Heap;

    use super::*;

    thread_local!(static COLLECTIONS: Cell<u32> = const { Cell::new(0) });

    #[test]
    fn an_idle_event_loop_collects_the_pages_of_its_own_thread() {
        let collect = || COLLECTIONS.set(COLLECTIONS.get() + 1);
        HEAP.get_or_init(|| Heap { used_bytes: || 0, release: || (), collect });
        new().unwrap().block_on(async {
            tokio::time::pause();
            tokio::time::sleep(COLLECTION_PERIOD * 5 / 2).await;
        });
        assert_eq!(COLLECTIONS.get(), 3);
    }
}
