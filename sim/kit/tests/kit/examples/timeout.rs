//! A timeout is taken for a refusal. The cluster may have carried out the call, or may still do so.

use std::time::Duration;

use holdfast_testkit::{Client, Cluster, Compare, Error, Put, Txn, simulate};
use tokio::time::sleep;

/// Books a seat. Returns whether this customer has it.
async fn try_to_book(client: &Client, seat: &str) -> Result<bool, Error> {
    let book = Txn::new().when(Compare::missing(seat)).then(Put::new(seat, "booked"));
    client.txn(book).await?;
    Ok(client.get(seat).await?.is_some_and(|entry| entry.value == "booked"))
}

/// The bug: a call is retried after a broken connection, but a timeout counts as "no".
fn gives_up(error: &Error) -> bool {
    *error == Error::Timeout
}

/// The fix: only an answer of the cluster decides.
fn asks_again(_: &Error) -> bool {
    false
}

async fn book_seats(cluster: Cluster, is_refusal: fn(&Error) -> bool) {
    let (client, mut refused) = (cluster.client().with_timeout(Duration::from_secs(5)), Vec::new());
    for seat in (0..20).map(|number| format!("seats/{number}")) {
        let is_booked = loop {
            match try_to_book(&client, &seat).await {
                Ok(is_booked) => break is_booked,
                Err(error) if is_refusal(&error) => break false,
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        };
        refused.extend((!is_booked).then_some(seat));
        sleep(Duration::from_millis(200)).await;
    }
    cluster.stop_faults().await;
    for seat in refused {
        assert_eq!(client.get(seat).await.unwrap(), None, "a refused seat is booked");
    }
}

#[test]
fn bug_a_booking_that_timed_out_is_taken_for_refused() {
    crate::finds("a refused seat is booked", |cluster| book_seats(cluster, gives_up));
}

#[test]
fn mended_a_booking_is_retried_until_the_cluster_answers() {
    simulate(0..40, |cluster| book_seats(cluster, asks_again));
}
