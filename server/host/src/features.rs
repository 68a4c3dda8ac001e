//! What the start does with and without the features of this crate.
//!
//! Law: a setting that needs a missing feature is refused before the data directory is opened.

use holdfast_core::store::{Fault, FaultKind};
use holdfast_settings::config::{Config, Discovery};
use holdfast_settings::log_options::Level;

/// Fails if a setting needs a feature that this build lacks. The profiler is needed only by a
/// member that owns its process.
pub(crate) fn check(config: &Config, owns_process: bool) -> Result<(), Fault> {
    let asks_dns = matches!(config.discovery, Some(Discovery::Records { .. }));
    // The log level `debug` also enables profiles, but is useful without them, so it is not refused.
    let profiles = config.http.profiles && owns_process && config.log.level != Level::Debug;
    let needs = [
        ("--archive-url", config.archive.is_some(), "archive", cfg!(feature = "archive")),
        ("--discovery-srv", asks_dns, "dns", cfg!(feature = "dns")),
        ("--enable-pprof", profiles, "profiler", cfg!(feature = "profiler")),
    ];
    for (flag, is_set, feature, is_built) in needs {
        if is_set && !is_built {
            return Err(FaultKind::Setting
                .because(missing(feature))
                .at("cannot use a setting", flag));
        }
    }
    Ok(())
}

pub(crate) fn missing(feature: &str) -> String {
    format!("it needs the feature `{feature}` of holdfast-server, which this build lacks")
}

#[cfg(feature = "archive")]
pub(crate) mod archive {
    pub(crate) use holdfast_datadir::archive::{check_settings, open, probe, survey};
    pub(crate) use holdfast_datadir::restore::archived::catalog;
    pub(crate) use holdfast_datadir::restore::repair::refill_log;
}

#[cfg(not(feature = "archive"))]
pub(crate) mod archive {
    use holdfast_archive::catalog::Catalog;
    use holdfast_archive::name::Timeline;
    use holdfast_core::id::ClusterId;
    use holdfast_core::store::Cause;
    use holdfast_member::archive::ArchiveConfig;
    use holdfast_member::edge::ThreadWake;
    use holdfast_settings::config::ArchiveFlags;
    use holdfast_storage::disk::Disk;

    fn missing() -> Cause {
        super::FaultKind::Setting.because(super::missing("archive"))
    }

    pub(crate) fn open(
        _: ArchiveFlags,
        _: ClusterId,
        _: ThreadWake,
    ) -> Result<ArchiveConfig, Cause> {
        Err(missing())
    }

    pub(crate) fn check_settings(_: &ArchiveFlags) -> Result<(), Cause> {
        Err(missing())
    }

    pub(crate) async fn probe(
        flags: &ArchiveFlags,
        cluster: ClusterId,
    ) -> Result<Vec<(ClusterId, Catalog)>, Cause> {
        Ok(vec![(cluster, survey(&flags.url, cluster).await?)])
    }

    pub(crate) async fn survey(url: &str, cluster: ClusterId) -> Result<Catalog, Cause> {
        std::future::ready(catalog(url, cluster)).await
    }

    pub(crate) fn catalog(_: &str, _: ClusterId) -> Result<Catalog, Cause> {
        Err(missing())
    }

    pub(crate) fn refill_log(_: &dyn Disk, _: &ArchiveFlags) -> Result<(Timeline, u64), Cause> {
        Err(missing())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_settings::config::Command;

    use super::*;

    /// Run this test with `--no-default-features`, too.
    #[test]
    fn a_setting_is_refused_only_if_its_cargo_feature_is_missing() {
        for (flag, feature, is_accepted) in [
            ("--archive-url=archive", "archive", cfg!(feature = "archive")),
            ("--discovery-srv=a.test", "dns", cfg!(feature = "dns")),
            ("--enable-pprof", "profiler", cfg!(feature = "profiler")),
            ("--log-level=debug", "profiler", true),
        ] {
            let Ok(Command::Run(config)) = Config::parse(&[flag.to_owned()], &[]) else {
                panic!("{flag} is valid")
            };
            let cause = check(&config, true).err().map(|fault| fault.cause);
            assert_eq!(cause, (!is_accepted).then(|| missing(feature)), "{flag}");
        }
    }
}
