//! Reads the flags for comparing hashes between members. They have two names: those of etcd 3.7,
//! and those of etcd 3.6, which manifests still use.
//!
//! Laws: (1) a flag and its old name must not have different values; (2)
//! `--compact-hash-check-time` must not be 0, even if the feature gate is off, as in etcd.
//!
//! Worked example: `--experimental-compact-hash-check-enabled --experimental-compact-hash-check-time=30s`
//! switches on the feature gate CompactHashCheck with a period of 30 s.

use std::time::Duration;

use crate::config::gates::FeatureGates;
use crate::config::scan::Values;
use crate::config::{ConfigError, HashChecks, period};

/// Switches on the feature gates that have replaced flags of etcd 3.6.
pub(in crate::config) fn replaced_gates(
    values: &Values,
    gates: &mut FeatureGates,
) -> Result<(), ConfigError> {
    let replaced = [
        ("experimental-compact-hash-check-enabled", "CompactHashCheck"),
        ("experimental-initial-corrupt-check", "InitialCorruptCheck"),
    ];
    for (flag, gate) in replaced {
        if !values.is_given(flag) {
            continue;
        }
        let on = values.switch(flag);
        if values.text("feature-gates").contains(gate) && gates.is_on(gate) != on {
            return Err(ConfigError::unfit(format!(
                "--{flag}={on} contradicts --feature-gates, where {gate} is {}",
                gates.is_on(gate)
            )));
        }
        if on {
            gates.switch_on(gate);
        }
    }
    Ok(())
}

/// Which hashes are compared, and how often.
pub(in crate::config) fn read(
    values: &Values,
    gates: &FeatureGates,
) -> Result<HashChecks, ConfigError> {
    let every = either(values, "corrupt-check-time")?;
    let compactions_every = either(values, "compact-hash-check-time")?;
    if compactions_every.is_zero() {
        return Err(ConfigError::unfit("--compact-hash-check-time must be >0 (set to 0s)"));
    }
    Ok(HashChecks {
        every: (!every.is_zero()).then_some(every),
        compactions_every: gates.is_on("CompactHashCheck").then_some(compactions_every),
    })
}

/// The value of a flag, given under its name in etcd 3.7 or in etcd 3.6.
fn either(values: &Values, flag: &str) -> Result<Duration, ConfigError> {
    let old = format!("experimental-{flag}");
    let (new_given, old_given) = (values.is_given(flag), values.is_given(&old));
    let value = period(values, if old_given { &old } else { flag })?;
    if new_given && period(values, flag)? != value {
        return Err(ConfigError::unfit(format!(
            "--{flag} and --{old}, which it has replaced, have different values"
        )));
    }
    Ok(value)
}
