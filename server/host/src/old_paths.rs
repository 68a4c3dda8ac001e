//! Earlier names of public methods, so that programs that use these names keep compiling.

use holdfast_archive::history::Object;
use holdfast_archive::piece::Piece;

use crate::restore::archived::Archived;

impl Archived {
    #[doc(hidden)]
    pub fn segment(&self, log: &Object) -> Result<Piece, String> {
        self.piece(log)
    }
}
