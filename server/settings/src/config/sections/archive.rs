//! Reads the flags of the archive.
//!
//! Worked example:
//! `--archive-url=s3://backups/prod --archive-keys=archive.pub` keeps an
//! archive of 30 days that only the owner of the secret key can restore.

use std::path::PathBuf;

use holdfast_archive::inventory::Retention;

use crate::archive_url;
use crate::config::ConfigError;
use crate::config::scan::Values;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveFlags {
    /// `--archive-url`
    pub url: String,
    /// `--archive-keys`
    pub keys: Option<PathBuf>,
    /// `--archive-retention`, `--archive-bytes`
    pub retention: Retention,
    /// `--archive-accept-empty`, or 0
    pub accepted_empty: u64,
    /// `--archive-accept-loss`, or 0
    pub accepted_loss: u64,
}

/// `None` without `--archive-url`.
pub(in crate::config) fn read(
    values: &Values,
    warnings: &mut Vec<String>,
) -> Result<Option<ArchiveFlags>, ConfigError> {
    let [url, keys, retention, bytes, accept, loss] =
        ["url", "keys", "retention", "bytes", "accept-empty", "accept-loss"]
            .map(|name| format!("archive-{name}"));
    if values.text(&url).is_empty() {
        let given = [&keys, &retention, &bytes, &accept, &loss];
        let given = given.into_iter().filter(|name| !values.is_default(name));
        warnings.extend(given.map(|name| format!("--{name} has no effect without --{url}")));
        return Ok(None);
    }
    archive_url::kind(values.text(&url))
        .map_err(|why| ConfigError::unfit(format!("--{url}: {why}")))?;
    let age = u64::try_from(values.duration_ns(&retention) / 1_000_000).map_err(|_| {
        ConfigError::unfit(format!("--{retention} must not be negative: 0s keeps everything"))
    })?;
    let above_zero = |number: u64| Some(number).filter(|number| *number > 0);
    Ok(Some(ArchiveFlags {
        url: values.text(&url).to_owned(),
        keys: Some(values.text(&keys)).filter(|path| !path.is_empty()).map(PathBuf::from),
        retention: Retention { age: above_zero(age), bytes: above_zero(values.count(&bytes)) },
        accepted_empty: values.count(&accept),
        accepted_loss: values.count(&loss),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::sections;

    fn parse(args: &[&str]) -> Result<(Option<ArchiveFlags>, Vec<String>), String> {
        sections::parse(args).map(|config| (config.archive, config.warnings))
    }

    #[test]
    fn an_archive_keeps_thirty_days_by_default() {
        assert_eq!(parse(&[]), Ok((None, Vec::new())));
        let (flags, _) = parse(&["--archive-url=/var/archive"]).expect("is valid");
        let age = Some(30 * 24 * 60 * 60 * 1000);
        let (url, retention) = ("/var/archive".to_owned(), Retention { age, bytes: None });
        assert_eq!(
            flags,
            Some(ArchiveFlags { url, keys: None, retention, accepted_empty: 0, accepted_loss: 0 })
        );
        let (none, warnings) = parse(&["--archive-bytes=1"]).expect("is valid");
        assert!(none.is_none() && warnings[0].contains("has no effect without"), "{warnings:?}");
        for (args, why) in [
            (["--archive-url=gs://a", "--name=a"], "s3://bucket/folder"),
            (["--archive-url=/a", "--archive-retention=-1s"], "negative"),
        ] {
            let error = parse(&args).expect_err(why);
            assert!(error.contains(why), "{error}");
        }
    }
}
