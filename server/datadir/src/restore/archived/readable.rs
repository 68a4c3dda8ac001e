//! Finds out which part of an archive the given secret keys can restore.
//!
//! Law: the keys never decide which moment or timeline is restored. If they do not open the wanted
//! moment, the restore is refused.
//!
//! Worked example: the keys changed at revision 900, and the archive ends with revision 1000. The new
//! key restores the revisions 900 to 1000. With the old key, a restore of the newest state is refused.

use std::io::ErrorKind;
use std::rc::Rc;

use holdfast_archive::inventory::{Inventory, Object, Plan, Target};
use holdfast_archive::name::Timeline;
use holdfast_core::store::Cause;

use super::{Archived, unreadable};
use crate::archive::keys::OTHER_KEYS;
use crate::datadir::cause::unfit;

impl Archived {
    /// Whether the archive is encrypted, and no secret key was given.
    pub fn lacks_keys(&self) -> bool {
        self.keys.is_none() && self.found.borrow().iter().any(|found| found.is_encrypted())
    }

    /// A timeline without the objects that are encrypted for other keys than the given ones. An
    /// object that cannot be read stays, so that its reader reports the error.
    pub fn readable(&self, timeline: Timeline) -> Rc<Inventory> {
        let find = || {
            let all = self.catalog.inventory(timeline).expect("the catalog has named it");
            Rc::new(all.readable(&|object| self.opens(object).unwrap_or(true)))
        };
        self.readable.borrow_mut().entry(timeline).or_insert_with(find).clone()
    }

    /// Whether the given keys open an object. Reads only its header, and nothing if no keys were given.
    ///
    /// # Errors
    /// The header cannot be read.
    pub fn opens(&self, object: &Object) -> Result<bool, Cause> {
        let Some(keys) = &self.keys else { return Ok(true) };
        let found = self.found(object);
        if !found.is_encrypted() {
            return Ok(true);
        }
        match keys.open(self.download(&found)?) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
            Err(error) => Err(unreadable(object, error)),
        }
    }

    /// Finds a way to the target of `plan` that the given keys open.
    pub(super) fn fit_to_keys(&self, plan: Plan, target: Target) -> Result<Plan, Cause> {
        let end = |plan: &Plan| plan.logs.last().unwrap_or(&plan.base).name.end().at;
        let own = self.readable(plan.base.name.timeline).plan(target).ok();
        own.filter(|own| target != Target::Newest || end(own) == end(&plan)).ok_or_else(|| {
            unfit(format!(
                "that moment is {OTHER_KEYS}. `snapshot list` with --archive-keys shows what the \
                 given keys can restore"
            ))
        })
    }
}
