//! Classifies the errors of a data directory by kind.
//!
//! Law: the text of an OS error has no advice. The start and the tools append the advice that fits
//! its errno.
//!
//! Worked example: the sync of a folder fails with EIO. The text is "cannot make d/member: ...", and
//! [`advised`] adds that the disk reports an error.

use std::path::Path;
use std::{fmt, io};

use holdfast_core::store::{Cause, FaultKind};
use holdfast_storage::disk::advice;

/// The error for an `action` on `path` that the OS has refused.
pub(crate) fn failed(action: &str, path: &Path, error: &io::Error) -> Cause {
    Cause::disk(format_args!("cannot {action} {}", path.display()), error)
}

/// The error for settings that are wrong, or do not match the files. The text says what to do.
pub(crate) fn unfit(text: impl fmt::Display) -> Cause {
    FaultKind::Setting.because(text)
}

/// Appends advice for the directory `place`. For the tools only, because a start appends its own.
pub(crate) fn advised(cause: Cause, place: &Path) -> Cause {
    match cause.kind {
        FaultKind::Disk(error) => {
            cause.kind.because(format!("{cause}. {}", advice(error, &place.display())))
        }
        _ => cause,
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn the_advice_depends_on_the_errno() {
        let place = Path::new("d");
        for (number, wanted) in [
            (Errno::IO, "reports an error"),
            (Errno::NOSPC, "Free some space"),
            (Errno::ACCESS, "permissions"),
        ] {
            let text = advised(failed("make", place, &number.into()), place).text;
            assert!(text.contains(wanted), "{text}");
            assert_eq!(text.contains("permissions"), number == Errno::ACCESS, "{text}");
        }
        assert_eq!(advised(unfit("choose another"), place), unfit("choose another"));
    }
}
