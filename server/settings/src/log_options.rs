//! The options of the log: its level, format, outputs and rotation. `holdfast-telemetry` writes the lines.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    pub level: Level,
    pub format: Format,
    /// `--log-outputs`; at least one.
    pub outputs: Vec<Output>,
    pub rotation: Option<Rotation>,
}

/// `--log-level`: the least severe events that are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Debug,
    /// Events that operators should be able to follow.
    Info,
    /// Events that may need attention.
    Warn,
    Error,
    /// Only the event that ends the process.
    Panic,
    /// Only the event that ends the process.
    Fatal,
}

impl FromStr for Level {
    type Err = ();

    fn from_str(text: &str) -> Result<Level, ()> {
        match text.to_ascii_lowercase().as_str() {
            "debug" => Ok(Level::Debug),
            "" | "info" => Ok(Level::Info),
            "warn" | "warning" => Ok(Level::Warn),
            "error" => Ok(Level::Error),
            "dpanic" | "panic" => Ok(Level::Panic),
            "fatal" => Ok(Level::Fatal),
            _ => Err(()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Json,
    /// Human-readable columns.
    Console,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Output {
    /// The default.
    Stderr,
    Stdout,
    Journal,
    /// A file, appended to.
    File(PathBuf),
}

/// `--log-rotation-config-json`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// `maxsize`: a file is renamed before it would become larger than this.
    pub bytes_max: u64,
    /// `maxage`: how long old files are kept. `None` for ever.
    pub age_max: Option<Duration>,
    /// `maxbackups`: how many old files are kept. `None` for all.
    pub files_max: Option<usize>,
    /// `compress`: whether old files are compressed with gzip.
    pub compress: bool,
}

impl Rotation {
    /// Reads the flag's JSON. The case of names does not matter.
    ///
    /// # Errors
    /// The text is not a JSON object of numbers and booleans. The messages are etcd's.
    pub fn parse(json: &str, warnings: &mut Vec<String>) -> Result<Rotation, String> {
        let parsed: Value = serde_json::from_str(json)
            .map_err(|error| format!("improperly formatted log rotation config: {error}"))?;
        let fields =
            parsed.as_object().ok_or("invalid log rotation config: it is no JSON object")?;
        let (mut size, mut age, mut files) = (0, 0, 0);
        let (mut local, mut compress) = (false, false);
        for (name, value) in fields {
            let wrong =
                |wanted| format!("invalid log rotation config: {name} is {value}, not {wanted}");
            let number = || value.as_u64().ok_or_else(|| wrong("a whole number"));
            let switch = || value.as_bool().ok_or_else(|| wrong("true or false"));
            match name.to_ascii_lowercase().as_str() {
                "maxsize" => size = number()?,
                "maxage" => age = number()?,
                "maxbackups" => files = number()?,
                "localtime" => local = switch()?,
                "compress" => compress = switch()?,
                _ => warnings
                    .push(format!("--log-rotation-config-json: {name} is unknown and ignored")),
            }
        }
        if local {
            warnings.push(
                "--log-rotation-config-json: the names of old files have times in UTC".into(),
            );
        }
        let size = if size == 0 { MEGABYTES } else { size };
        Ok(Rotation {
            bytes_max: size.saturating_mul(1 << 20),
            age_max: (age > 0).then(|| Duration::from_secs(age.saturating_mul(24 * 3600))),
            files_max: usize::try_from(files).ok().filter(|files| *files > 0),
            compress,
        })
    }
}

/// The default size of a file in megabytes, as in etcd.
const MEGABYTES: u64 = 100;
