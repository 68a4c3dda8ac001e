//! The power cuts. A round with them gives each member a real file system (`testbed/volume.rs`).

use std::time::{Duration, Instant};

use super::{Injector, members};
use crate::faults::kinds::name;

/// How long a cut waits for a flush. A member that is stopped or cut off may make none.
const FLUSH_PATIENCE: Duration = Duration::from_millis(300);

impl Injector<'_> {
    /// Cuts the power during a flush of the first victim, when its disk has most to lose.
    pub(super) async fn cut_power(&mut self, victims: &[usize]) -> Result<String, String> {
        self.check_alive()?;
        let (volumes, began) = (&self.testbed.volumes, Instant::now());
        volumes[victims[0]].cut_after(self.dice.below(8));
        while !volumes[victims[0]].is_cut() && began.elapsed() < FLUSH_PATIENCE {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        victims.iter().for_each(|at| volumes[*at].cut());
        self.testbed.kill(victims);
        victims.iter().try_for_each(|at| self.testbed.volumes[*at].restart())?;
        let file_system = name(&self.testbed.volumes[0].file_system);
        Ok(format!("power cut for {}, on {file_system}", members(victims)))
    }
}
