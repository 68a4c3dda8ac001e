//! `get --decode`: replaces the Kubernetes objects in an answer with their YAML.
//!
//! Only `--write-out=simple` decodes. Programs read the other formats, and expect the stored bytes.

use holdfast_client::exit::Exit;
use holdfast_kubernetes_yaml::Secrets;
use holdfast_net::proto::mvccpb::KeyValue;

use super::{Format, Printer};
use crate::ctl::complain;
use crate::ctl::flags::Flags;

#[derive(Clone, Copy)]
pub(crate) struct Decoding {
    secrets: Secrets,
    /// YAML's document separator if no keys are printed between the objects, otherwise empty.
    separator: &'static str,
}

impl Decoding {
    /// Reads the flags. Returns `None` without `--decode`.
    pub(crate) fn of(flags: &Flags, printer: Printer) -> Result<Option<Decoding>, Exit> {
        let refuse = |text| Err(Exit::bad_args(text));
        let secrets = match (flags.switch("decode"), flags.switch("show-secrets")) {
            (false, false) => return Ok(None),
            (false, true) => return refuse("`--show-secrets` needs `--decode`"),
            (true, false) => Secrets::Hidden,
            (true, true) => Secrets::Shown,
        };
        if printer.format != Format::Simple || printer.hex {
            return refuse("`--decode` is only for `--write-out=simple` without `--hex`");
        }
        Ok(Some(Decoding { secrets, separator: if printer.value_only { "---\n" } else { "" } }))
    }

    /// Replaces each value that is a Kubernetes object with its YAML. Warns once if secrets are hidden.
    pub(crate) fn apply(self, pairs: &mut [KeyValue]) {
        let mut has_hidden_values = false;
        for (at, pair) in pairs.iter_mut().enumerate() {
            let Some(object) = holdfast_kubernetes_yaml::decode(&pair.value, self.secrets) else {
                continue;
            };
            has_hidden_values |= object.has_hidden_values;
            // The printer ends each value with a line feed.
            let yaml = object.yaml.strip_suffix('\n').unwrap_or(&object.yaml);
            let separator = if at == 0 { "" } else { self.separator };
            pair.value = format!("{separator}{yaml}").into();
        }
        if has_hidden_values {
            complain("The values of Secrets are hidden. `--show-secrets` prints them.\n");
        }
    }
}
