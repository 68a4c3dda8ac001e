//! Makes system errors readable: replaces an error's text while keeping its errno, and gives advice
//! to the operator.
//!
//! Worked example: the sync of a folder fails with EIO. The error gets the folder's path, and the advice
//! is about the disk, and not about permissions.

use std::{error, fmt, io};

use holdfast_core::store::SystemError;

use super::{is_full, shows_damage};

/// An error with this text, and with the kind and errno of `error`.
pub fn explained(error: SystemError, text: String) -> io::Error {
    let source = error.number.map(io::Error::from_raw_os_error);
    io::Error::new(error.kind, Explained { text, source })
}

#[derive(Debug)]
struct Explained {
    text: String,
    source: Option<io::Error>,
}

impl fmt::Display for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl error::Error for Explained {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        self.source.as_ref().map(|source| source as _)
    }
}

/// Advice for the operator about an error on the files below `place`.
pub fn advice(error: SystemError, place: &dyn fmt::Display) -> String {
    let error = error.number.map_or(error.kind.into(), io::Error::from_raw_os_error);
    match error.kind() {
        _ if is_full(&error) => format!("Free some space on the disk of {place}"),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
            format!("Check the path and the mount of {place}")
        }
        _ if shows_damage(&error) => format!(
            "The disk of {place} reports an error: read the kernel's log, and repair or replace the disk"
        ),
        _ => format!(
            "This error is no sign of damage. Check the owner, the permissions and the mount of {place}, \
             and the limits of the process"
        ),
    }
}
