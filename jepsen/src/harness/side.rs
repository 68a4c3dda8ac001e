//! The two sides of a comparison (etcd and Holdfast), and the settings that their clusters share.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::{Cluster, Error, Folder};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Etcd,
    Holdfast,
}

impl Side {
    pub fn name(self) -> &'static str {
        match self {
            Side::Etcd => "etcd",
            Side::Holdfast => "holdfast",
        }
    }

    /// This side's `etcdctl` or `etcdutl`. etcd's tools are in the folder of its server. Holdfast's
    /// are subcommands of its program.
    pub fn tool(self, server: &Path, name: &str) -> Command {
        if self == Side::Etcd {
            return Command::new(server.with_file_name(name));
        }
        let mut tool = Command::new(server);
        tool.arg(if name == "etcdctl" { "ctl" } else { "util" });
        tool
    }

    /// Prefixes an error with the name of this side.
    pub fn blame(self, error: &Error) -> String {
        format!("{} {error}", self.name())
    }
}

impl Cluster {
    /// Like [`Cluster::in_folder`], for one side of a comparison. The members log only errors, and
    /// have a quota of 8 GiB. They run in the current directory, because the user's paths may be
    /// relative.
    pub fn for_comparison(binary: &Path, folder: Folder, members: usize) -> Result<Cluster, Error> {
        let mut cluster = Cluster::in_folder(binary, folder, members)?;
        let flags = ["--log-level", "error", "--quota-backend-bytes", "8589934592"];
        cluster.layout.flags = flags.map(str::to_owned).to_vec();
        cluster.working_dir = ".".into();
        cluster.patience = Duration::from_secs(120);
        Ok(cluster)
    }
}
