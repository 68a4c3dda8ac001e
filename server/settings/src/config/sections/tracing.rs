//! Reads the flags of distributed tracing.
//!
//! Worked example: `--enable-distributed-tracing --distributed-tracing-sampling-rate=1000` sends
//! spans to a collector at `localhost:4317`: for a thousandth of all calls, and for all calls that
//! their clients trace.

use holdfast_member::telemetry::spans::RATE_MAX;

use crate::config::scan::Values;
use crate::config::{ConfigError, MemberUrl};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracingFlags {
    /// `--distributed-tracing-address`, as `host:port`.
    pub address: String,
    pub service_name: String,
    /// `--distributed-tracing-instance-id`; may be empty.
    pub instance_id: String,
    /// `--distributed-tracing-sampling-rate`: the number of samples per [`RATE_MAX`].
    pub rate: u32,
}

/// `None` without `--enable-distributed-tracing`.
pub(in crate::config) fn read(
    values: &Values,
    warnings: &mut Vec<String>,
) -> Result<Option<TracingFlags>, ConfigError> {
    let [address, service_name, instance_id, rate] =
        ["address", "service-name", "instance-id", "sampling-rate"]
            .map(|name| format!("distributed-tracing-{name}"));
    if !values.switch("enable-distributed-tracing") {
        let given = [&address, &service_name, &instance_id, &rate];
        let given = given.into_iter().filter(|name| !values.is_default(name));
        warnings
            .extend(given.map(|name| {
                format!("--{name} has no effect without --enable-distributed-tracing")
            }));
        return Ok(None);
    }
    let given = values.signed(&rate);
    let checked = u32::try_from(given).ok().filter(|rate| *rate <= RATE_MAX);
    let rate = checked.ok_or_else(|| {
        ConfigError::unfit(format!("--{rate} must be from 0 to {RATE_MAX} (set to {given})"))
    })?;
    let Some(place) = collector(values.text(&address)) else {
        let given = values.text(&address);
        warnings.push(format!("--{address} {given:?} is not host:port, so no spans are sent"));
        return Ok(None);
    };
    Ok(Some(TracingFlags {
        address: place,
        service_name: values.text(&service_name).to_owned(),
        instance_id: values.text(&instance_id).to_owned(),
        rate,
    }))
}

/// Returns the `host:port` of a gRPC target. The default scheme is `dns`, and the default port 443.
fn collector(target: &str) -> Option<String> {
    let place = target.strip_prefix("dns:///").unwrap_or(target);
    let parsed = |address: &str| MemberUrl::parse(&format!("http://{address}")).ok();
    let url = parsed(place).or_else(|| parsed(&format!("{place}:443")))?;
    (!place.is_empty()).then(|| url.address().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::sections;

    fn parse(args: &[&str]) -> Result<(Option<TracingFlags>, Vec<String>), String> {
        sections::parse(args).map(|config| (config.tracing, config.warnings))
    }

    #[test]
    fn tracing_has_etcd_s_defaults() {
        assert_eq!(parse(&[]), Ok((None, Vec::new())));
        let flags = TracingFlags {
            address: "localhost:4317".to_owned(),
            service_name: "etcd".to_owned(),
            instance_id: String::new(),
            rate: 0,
        };
        const ON: &str = "--enable-distributed-tracing";
        assert_eq!(parse(&[ON]), Ok((Some(flags), Vec::new())));
        let (none, warnings) = parse(&["--distributed-tracing-instance-id=m1"]).expect("is valid");
        assert!(none.is_none() && warnings[0].contains("has no effect without"), "{warnings:?}");
        for (flag, why) in [
            ("--distributed-tracing-sampling-rate=-1", "must be from 0 to 1000000 (set to -1)"),
            ("--distributed-tracing-sampling-rate=1000001", "must be from 0 to 1000000"),
        ] {
            let error = parse(&[ON, flag]).expect_err(flag);
            assert!(error.contains(why), "{flag}: {error}");
        }
        for (given, used) in [("a", "a:443"), ("dns:///a:1", "a:1"), ("http://a:1", ""), ("", "")] {
            let flag = format!("--distributed-tracing-address={given}");
            let (flags, warnings) = parse(&[ON, &flag]).expect("etcd starts with it");
            assert_eq!(flags.map(|flags| flags.address).unwrap_or_default(), used);
            assert_eq!(warnings.len(), usize::from(used.is_empty()), "{warnings:?}");
        }
    }
}
