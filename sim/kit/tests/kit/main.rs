//! The tests of the kit. `examples` has classic bugs of etcd's clients, each with its mended
//! version. `reported` has five more from public bug reports. Those tests were written without
//! knowledge of the kit's faults.

mod examples {
    mod crash;
    mod created;
    mod increment;
    mod late_write;
    mod leader;
    mod lock;
    mod renewal;
    mod retry;
    pub(crate) mod silent_watch;
    mod stale_read;
    mod timeout;
    mod watch;
}
mod ordered_faults;
mod reported {
    mod error_taken_for_empty;
    mod leaked_lock;
    mod never_registered_again;
    mod phantom_leader;
    mod relist_keeps_deleted;
}
mod reports;

use std::panic::{AssertUnwindSafe, catch_unwind};

use holdfast_testkit::{Cluster, simulate};

/// Checks that one of 200 seeds fails with this message, and that at most three faults are left in its report.
fn finds<F: Future<Output = ()> + 'static>(
    message: &str,
    test: impl Fn(Cluster) -> F + Send + Sync + 'static,
) {
    let report =
        catch_unwind(AssertUnwindSafe(|| simulate(0..200, test))).expect_err("it is found");
    let report = report.downcast_ref::<String>().expect("a report is text");
    let (failure, faults) = report.split_once("The fewest faults that cause it:").expect(report);
    assert!(failure.contains(message) && faults.matches(" s  ").count() <= 3, "{report}");
}
