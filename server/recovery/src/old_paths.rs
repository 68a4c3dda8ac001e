//! Earlier names of public methods, so that programs that use these names keep compiling.

use holdfast_archive::inventory::{Object, Plan};
use holdfast_archive::log_object::LogObject;
use holdfast_core::id::Position;
use holdfast_core::limits::Limits;
use holdfast_member::restore::Progress;
use holdfast_member::restore::replay::Until;

use crate::restore::archived::{Archived, RestoredState};

#[doc(hidden)]
impl Archived {
    pub fn piece(&self, log: &Object) -> Result<LogObject, String> {
        self.log_object(log)
    }

    pub fn segment(&self, log: &Object) -> Result<LogObject, String> {
        self.log_object(log)
    }
}

impl RestoredState {
    #[doc(hidden)]
    pub fn go_on(
        &mut self,
        archived: &Archived,
        plan: &Plan,
        until: Until,
        (limits, progress): (&Limits, &mut Progress<'_>),
    ) -> Result<Position, String> {
        self.apply_log(archived, plan, until, (limits, progress))
    }
}
