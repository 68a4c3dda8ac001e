//! The test that docs/TESTING.md shows. It fails, because its retry can write twice.

#[should_panic = "left: 2"]
#[test]
fn a_put_counts_once() {
    holdfast_testkit::simulate(0..200, |cluster| async move {
        let client = cluster.client();
        while client.put("a", "1").await.is_err() {}
        cluster.stop_faults().await;
        assert_eq!(client.get("a").await.unwrap().unwrap().version, 1);
    });
}
