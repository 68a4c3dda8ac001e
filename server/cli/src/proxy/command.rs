//! Parses the command lines of the two proxies.
//!
//! As in etcd, the syntax is that of etcdctl, not that of the server: flags can stand anywhere, one
//! dash starts a one-letter flag, and there are no environment variables. The proxies check whether
//! the values fit together.
//!
//! Worked example: `gateway start --retry-delay=5s` starts a proxy. `gateway` alone prints the help text.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use holdfast_settings::log_options::{Format, Level, LogOptions, Output};

use crate::ctl::flags::{Flag, FlagError, Flags};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxy {
    /// Forwards TCP connections.
    Gateway,
    Grpc,
}

impl Proxy {
    pub fn of(name: &str) -> Option<Proxy> {
        [Proxy::Gateway, Proxy::Grpc].into_iter().find(|proxy| proxy.name() == name)
    }

    /// The first word of its command line.
    pub fn name(self) -> &'static str {
        match self {
            Proxy::Gateway => "gateway",
            Proxy::Grpc => "grpc-proxy",
        }
    }

    fn summary(self) -> &'static str {
        match self {
            Proxy::Gateway => "Forward TCP connections to the members of a cluster.",
            Proxy::Grpc => "Serve a cluster's API to many clients over few connections.",
        }
    }

    fn flags(self) -> &'static [Flag] {
        match self {
            Proxy::Gateway => super::tcp::FLAGS,
            Proxy::Grpc => super::grpc::FLAGS,
        }
    }
}

/// A proxy that is to be run.
#[derive(Clone, Debug)]
pub struct Order {
    pub proxy: Proxy,
    pub flags: Flags,
}

impl Order {
    pub fn log(&self) -> LogOptions {
        let level = if self.flags.switch("debug") { Level::Debug } else { Level::Info };
        LogOptions { level, format: Format::Json, outputs: vec![Output::Stderr], rotation: None }
    }
}

#[derive(Clone, Debug)]
pub enum Parsed {
    Help(String),
    Run(Order),
}

/// Parses the arguments after the proxy's name.
///
/// # Errors
/// The message for the standard error.
pub fn parse(proxy: Proxy, args: &[OsString]) -> Result<Parsed, String> {
    let name = proxy.name();
    let args: Vec<Vec<u8>> = args.iter().cloned().map(OsString::into_vec).collect();
    let mut flags = Flags::new(proxy.flags().to_vec());
    let hint = |text: String| {
        let text = holdfast_tls::secrets::hidden(&text);
        format!("Error: {text}\nRun 'holdfast {name} --help' for its flags.")
    };
    let operands = match flags.parse(&args) {
        Ok(operands) => operands,
        Err(FlagError::Help) => return Ok(Parsed::Help(help(proxy))),
        Err(FlagError::Bad(text)) => return Err(hint(text)),
    };
    let mut words = operands.all.iter().map(|word| String::from_utf8_lossy(word).into_owned());
    match words.next().as_deref() {
        None | Some("help") => Ok(Parsed::Help(help(proxy))),
        // etcd ignores further words. But `--insecure-skip-tls-verify false` would then skip the check.
        Some("start") => match words.next() {
            None => Ok(Parsed::Run(Order { proxy, flags })),
            Some(word) => Err(hint(format!(
                "{:?} is no flag: remove it, or join it to its flag with =",
                holdfast_tls::secrets::argument(&word)
            ))),
        },
        Some(other) => Err(hint(format!("unknown command {other:?} for \"{name}\": use start"))),
    }
}

fn help(proxy: Proxy) -> String {
    let mut text = format!(
        "{}\n\nUsage:\n  holdfast {} start [flags]\n\nFlags, with their defaults:\n",
        proxy.summary(),
        proxy.name()
    );
    for flag in proxy.flags() {
        let default = flag.default_text();
        text.push_str(&format!("  --{} '{default}'\n    {}\n", flag.name, flag.help));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(words: &str) -> Result<Parsed, String> {
        let words: Vec<OsString> = words.split_whitespace().map(OsString::from).collect();
        parse(Proxy::Gateway, &words)
    }

    #[test]
    fn flags_may_stand_anywhere_and_a_repeated_list_flag_appends() {
        let words = "--endpoints a:1,b:2 start --retry-delay=5s --endpoints c:3";
        let Ok(Parsed::Run(order)) = parsed(words) else { panic!("it is an order") };
        assert_eq!(order.flags.list("endpoints"), ["a:1", "b:2", "c:3"]);
        assert_eq!(order.flags.span("retry-delay").as_secs(), 5);
    }

    #[test]
    fn a_line_that_starts_no_proxy_gets_the_help_text_or_an_error() {
        for words in ["", "help", "start --help", "-h"] {
            let Ok(Parsed::Help(page)) = parsed(words) else { panic!("{words:?} asks for help") };
            assert!(page.contains("--retry-delay '1m'"), "{page}");
        }
        for (words, why) in [
            ("stop", "unknown command \"stop\" for \"gateway\": use start"),
            ("start --insecure-discovery false", "\"false\" is no flag"),
            ("start --listen 1", "unknown flag: --listen"),
            ("start --retry-delay 5", "for \"--retry-delay\" flag"),
        ] {
            let error = parsed(words).expect_err("it is refused");
            assert!(error.contains(why) && error.contains("--help"), "{error}");
        }
    }
}
