//! The error of the harness: a text for people, often with lines of a member's log.

use std::fmt;
use std::path::Path;

pub struct Error(pub(super) String);

impl Error {
    /// An error of an operation on a file, a folder or a program.
    pub(super) fn at(path: &Path, cause: impl fmt::Display) -> Error {
        Error(at(path)(cause))
    }
}

/// Prefixes an error with a path.
pub fn at<E: fmt::Display>(path: &Path) -> impl Fn(E) -> String {
    move |cause| format!("{}: {cause}", path.display())
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Writes the text without escapes, so that a failed `expect` shows a quoted member's log line by line.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> String {
        error.0
    }
}
