//! What metrics and the monitor ask of the edges on other threads.

use futures_util::future::LocalBoxFuture;
use holdfast_member::services::ServiceCounts;
use holdfast_member::telemetry::delays::Delays;
use holdfast_member::telemetry::load::EdgeLoad;

/// The further edges of a member. An edge that does not answer in time is left out.
pub trait EdgeReports {
    fn add_counts(&self, counts: ServiceCounts) -> LocalBoxFuture<'_, ServiceCounts>;

    fn add_delays(&self, delays: Delays) -> LocalBoxFuture<'_, Delays>;

    /// The load of each edge since the last call of this method.
    fn take_loads(&self) -> LocalBoxFuture<'_, Vec<EdgeLoad>>;
}
