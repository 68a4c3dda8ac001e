//! An error as etcdctl reports it: an exit code, and a text for the standard error.

use std::fmt::{self, Display, Formatter};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    pub code: i32,
    /// The whole text for the standard error.
    text: String,
}

impl Exit {
    pub const ERROR: i32 = 1;
    /// No connection, or the server refused a lease.
    pub const BAD_CONNECTION: i32 = 2;
    /// A line of the standard input is malformed.
    pub const INVALID_INPUT: i32 = 3;
    /// A flag has an unsupported value.
    pub const BAD_FEATURE: i32 = 4;
    /// The server has ended a watch, or a snapshot could not be saved.
    pub const INTERRUPTED: i32 = 5;
    /// The answer could not be written.
    pub const IO: i32 = 6;
    /// An undo leaves out some of its keys.
    pub const SOME_UNDONE: i32 = 7;
    /// An undo leaves out all of its keys, or finds none.
    pub const NONE_UNDONE: i32 = 8;
    /// No step of a take-over has become possible in time.
    pub const NOT_READY: i32 = 9;
    /// The operands do not fit the command.
    pub const BAD_ARGS: i32 = 128;
    /// A signal ended the command that was run under a lock.
    pub const KILLED: i32 = 255;

    pub fn new(code: i32, sentence: impl Display) -> Exit {
        Exit { code, text: format!("Error: {sentence}\n") }
    }

    pub fn error(sentence: impl Display) -> Exit {
        Exit::new(Exit::ERROR, sentence)
    }

    pub fn bad_args(sentence: impl Display) -> Exit {
        Exit::new(Exit::BAD_ARGS, sentence)
    }

    /// An exit whose reasons were already printed.
    pub fn silent(code: i32) -> Exit {
        Exit { code, text: String::new() }
    }

    /// The bare message, for use within another message.
    pub fn sentence(&self) -> &str {
        let text = self.text.strip_prefix("Error: ").unwrap_or(&self.text);
        text.trim_end()
    }

    /// An exit for wrong flags or arguments, with the usage text.
    pub fn with_usage(sentence: String, usage: String) -> Exit {
        Exit { code: Exit::ERROR, text: format!("Error: {sentence}\n{usage}\n") }
    }

    /// An exit because a flag and its environment variable are both set.
    pub fn conflict(variable: &str) -> Exit {
        let sentence = "conflicting environment variable is shadowed by corresponding command-line \
                        flag (either unset environment variable or disable flag))";
        Exit { code: Exit::ERROR, text: log_line("fatal", sentence, variable) }
    }
}

impl Display for Exit {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

/// A line in the format of etcd's log, but without a time stamp.
fn log_line(level: &str, sentence: &str, variable: &str) -> String {
    let [level, sentence, variable] = [level, sentence, variable].map(serde_json::Value::from);
    format!("{{\"level\":{level},\"msg\":{sentence},\"environment-variable\":{variable}}}\n")
}

/// The warning about an environment variable that belongs to no flag.
pub fn unrecognized(variable: &str) -> String {
    log_line("warn", "unrecognized environment variable", variable)
}
