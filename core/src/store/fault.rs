//! A local failure of a member: its kind for the code, and its text for people.
//!
//! Law: decisions and advice come from the kind alone. So a reworded message changes nothing.
//!
//! Worked example: a manifest has the right checksum and the format 9. Its fault has the kind
//! [`FaultKind::NewerFormat`], so the start is refused, and no repair discards the state.

use std::borrow::Borrow;
use std::error::Error;
use std::{fmt, io};

use crate::fencing::advice::{Case, Finding};
use crate::id::MemberId;

/// A local fault. It tells the operator what has failed, where and why. It halts the node, unless it
/// is [damage](Fault::damage).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What could not be done.
    pub what: String,
    /// The file, and the offset in it if that is relevant.
    pub place: String,
    /// The cause, as the system or the check gave it.
    pub cause: String,
    pub kind: FaultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A file has a valid checksum, but its format is that of a later release.
    NewerFormat,
    DamagedState,
    DamagedLog,
    /// The log is damaged, and no file is certain to have the member's last term and vote.
    LostVote,
    /// No copy of the superblock is valid, so the member's identity is unknown.
    LostBirth,
    /// A snapshot, an object of an archive or a file of etcd is damaged.
    DamagedSource,
    /// A copy of a running member lacks a file of its state.
    IncompleteCopy,
    /// A value cannot be read now, and the same read may succeed later. Carries the system's error,
    /// unless that error indicates damage.
    Unreadable(Option<SystemError>),
    /// The system has refused an operation on files.
    Disk(SystemError),
    /// The system has refused something else, such as a port or a thread.
    System(SystemError),
    /// A connection to another process has failed, or its answer has not come in time.
    Connection,
    /// Another process has refused a request, or has sent something that cannot be used.
    Protocol,
    /// The flags are wrong, or do not fit the files or the peers. The cause names the flags.
    Setting,
    /// An assumption of Holdfast does not hold. The `Case` selects the remedy.
    Finding(Finding, Case),
    /// This process has no data, and the peers know it as a started member with this id.
    AlreadyStarted(Finding, MemberId),
    /// An earlier run has marked the data as unusable.
    Disowned,
    /// The initial check has found that the peers have other data.
    Diverged,
    /// The data directory changed while the starting member was examining it.
    DirectoryChanged,
    /// Any other fault. The code handles it in no special way, and gives no advice.
    Other,
}

/// An error of the operating system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SystemError {
    pub kind: io::ErrorKind,
    /// `errno`, unless this program has made the error itself.
    pub number: Option<i32>,
}

impl SystemError {
    /// Converts `error`. Searches its chain of sources for the `errno`, too.
    pub fn of(error: &io::Error) -> SystemError {
        let chain = std::iter::successors(Some(error as &dyn Error), |&error| error.source());
        let mut errors = chain.filter_map(|error| error.downcast_ref::<io::Error>());
        SystemError { kind: error.kind(), number: errors.find_map(io::Error::raw_os_error) }
    }
}

/// A fault's cause and kind, made by code that does not know what has failed or where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    pub kind: FaultKind,
    pub text: String,
}

impl FaultKind {
    pub fn because(self, text: impl fmt::Display) -> Cause {
        Cause { kind: self, text: text.to_string() }
    }
}

impl Cause {
    /// The system has refused an operation on files. The text is `context: error`.
    pub fn disk(context: impl fmt::Display, error: impl Borrow<io::Error>) -> Cause {
        FaultKind::Disk(SystemError::of(error.borrow())).because(error.borrow()).under(context)
    }

    pub fn system(context: impl fmt::Display, error: io::Error) -> Cause {
        FaultKind::System(SystemError::of(&error)).because(error).under(context)
    }

    /// Puts `context` and a colon before the text.
    pub fn under(self, context: impl fmt::Display) -> Cause {
        self.kind.because(format_args!("{context}: {self}"))
    }

    pub fn at(self, what: &'static str, place: impl Into<String>) -> Fault {
        Fault { what: what.into(), place: place.into(), cause: self.text, kind: self.kind }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Error for Cause {}

impl From<Fault> for Cause {
    fn from(fault: Fault) -> Cause {
        fault.kind.because(fault)
    }
}

/// For errors of files only, because the kind is [`FaultKind::Disk`].
impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Cause {
        FaultKind::Disk(SystemError::of(&error)).because(error)
    }
}

/// For callers that only show the error.
impl From<Cause> for String {
    fn from(cause: Cause) -> String {
        cause.text
    }
}

impl Fault {
    /// A fault of no special kind: `what` has failed at `place` because of `cause`.
    pub fn new(
        what: impl Into<String>,
        place: impl Into<String>,
        cause: impl fmt::Display,
    ) -> Fault {
        let (what, place, cause) = (what.into(), place.into(), cause.to_string());
        Fault { what, place, cause, kind: FaultKind::Other }
    }

    /// A fault of the given kind. `what` is constant, because it becomes a log line's message.
    pub fn of(
        kind: FaultKind,
        what: &'static str,
        place: impl Into<String>,
        cause: impl fmt::Display,
    ) -> Fault {
        kind.because(cause).at(what, place)
    }

    pub fn disk(
        what: &'static str,
        place: impl Into<String>,
        error: impl Borrow<io::Error>,
    ) -> Fault {
        let error = error.borrow();
        Fault::of(FaultKind::Disk(SystemError::of(error)), what, place, error)
    }

    pub fn system(what: &'static str, place: impl Into<String>, error: io::Error) -> Fault {
        Fault::of(FaultKind::System(SystemError::of(&error)), what, place, error)
    }

    /// The fault with which a member halts because of a broken assumption, with the usual remedy.
    pub fn found(finding: Finding, place: impl Into<String>, cause: impl fmt::Display) -> Fault {
        let kind = FaultKind::Finding(finding, finding.usual_remedy().0);
        Fault::of(kind, finding.message(), place, cause)
    }

    /// A value at `place` cannot be read now. The store is being repaired, so the same read may
    /// succeed later. Each `step` of a read or of a command that fails with it may be repeated.
    pub fn damage(place: impl Into<String>, cause: impl fmt::Display) -> Fault {
        let what = "cannot read values that are damaged on the disk";
        Fault::of(FaultKind::Unreadable(None), what, place, cause)
    }

    /// Whether this fault is of the kind that [`Fault::damage`] makes.
    pub fn is_damage(&self) -> bool {
        matches!(self.kind, FaultKind::Unreadable(_))
    }

    pub fn finding(&self) -> Option<Finding> {
        match self.kind {
            FaultKind::Finding(finding, _) => Some(finding),
            _ => None,
        }
    }

    /// The first sentence of the cause, without advice. Used once a fault has been overcome.
    pub fn bare_cause(&self) -> &str {
        self.cause.split(". ").next().unwrap_or_default()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.what, self.place, self.cause)
    }
}

impl Error for Fault {}
