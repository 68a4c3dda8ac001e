//! Reads the flags of the log: level, format, outputs and rotation.
//!
//! Worked example: `--log-outputs=stderr,/var/log/etcd.log --enable-log-rotation` writes to both,
//! and only the file rotates.

use crate::config::ConfigError;
use crate::config::scan::Values;
use crate::log_options::{Format, LogOptions, Output, Rotation};

pub(in crate::config) fn read(
    values: &Values,
    warnings: &mut Vec<String>,
) -> Result<LogOptions, ConfigError> {
    if values.text("logger") != "zap" {
        let given = values.text("logger");
        return Err(ConfigError::unfit(format!("unknown logger option {given:?}: use zap")));
    }
    let level = values.text("log-level");
    let level = level.parse().map_err(|()| {
        ConfigError::unfit(format!(
            "unknown --log-level {level:?}: use debug, info, warn, error, panic or fatal"
        ))
    })?;
    let format = match values.text("log-format") {
        "json" | "" => Format::Json,
        "console" => Format::Console,
        other => {
            return Err(ConfigError::unfit(format!(
                "unknown log format: {other}, supported values json, console: --log-format"
            )));
        }
    };
    let outputs = outputs(values.list("log-outputs"))?;
    let rotation = match values.switch("enable-log-rotation") {
        true => Some(rotation(values, &outputs, warnings)?),
        false => None,
    };
    Ok(LogOptions { level, format, outputs, rotation })
}

fn outputs(mut names: Vec<&str>) -> Result<Vec<Output>, ConfigError> {
    names.retain(|name| !name.is_empty());
    names.sort_unstable();
    names.dedup();
    if names.is_empty() {
        return Ok(vec![Output::Stderr]);
    }
    if names.len() > 1 && names.contains(&"default") {
        return Err(ConfigError::unfit("multi logoutput for \"default\" is not supported yet"));
    }
    let outputs = names.into_iter().map(|name| match name {
        "default" | "stderr" => Output::Stderr,
        "stdout" => Output::Stdout,
        "systemd/journal" => Output::Journal,
        path => Output::File(path.into()),
    });
    Ok(outputs.collect())
}

fn rotation(
    values: &Values,
    outputs: &[Output],
    warnings: &mut Vec<String>,
) -> Result<Rotation, ConfigError> {
    let files = outputs.iter().filter(|output| matches!(output, Output::File(_))).count();
    if files != 1 {
        return Err(ConfigError::unfit(
            "--log-outputs requires a single file path when --log-rotate-config-json is defined: \
             name one with --enable-log-rotation",
        ));
    }
    Rotation::parse(values.text("log-rotation-config-json"), warnings).map_err(ConfigError::unfit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Command;
    use crate::config::tests::parse_with;
    use crate::log_options::Level;

    fn parse(args: &[&str]) -> Result<LogOptions, String> {
        match parse_with(args, &[]) {
            Ok(Command::Run(config)) => Ok(config.log),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.cause()),
        }
    }

    #[test]
    fn rotation_is_configured_for_one_log_file_and_only_if_enabled() {
        let file = "--log-outputs=/a/etcd.log,stderr";
        let log =
            parse(&[file, "--enable-log-rotation", "--log-format=console", "--log-level=WARN"]);
        let log = log.expect("is valid");
        assert_eq!((log.level, log.format), (Level::Warn, Format::Console));
        assert_eq!(log.outputs, [Output::File("/a/etcd.log".into()), Output::Stderr]);
        assert_eq!(log.rotation.map(|rotation| rotation.bytes_max), Some(100 << 20));
        let without =
            parse(&[file, "--log-rotation-config-json=nonsense"]).expect("is not looked at");
        assert_eq!(without.rotation, None);
    }

    #[test]
    fn invalid_or_conflicting_log_flags_are_refused() {
        let rotate = "--enable-log-rotation";
        for (args, error) in [
            (
                &[rotate][..],
                "--log-outputs requires a single file path when --log-rotate-config-json is defined",
            ),
            (&[rotate, "--log-outputs=/a,/b"], "--log-outputs requires a single file path"),
            (
                &[rotate, "--log-outputs=/a", "--log-rotation-config-json={"],
                "improperly formatted log rotation config: ",
            ),
            (&["--log-format=xml"], "unknown log format: xml, supported values json, console"),
        ] {
            let found = parse(args).expect_err("does not fit");
            assert!(found.starts_with(error), "{found}");
        }
    }
}
