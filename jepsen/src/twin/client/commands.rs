//! Runs the command lines of a script: with etcdctl and etcdutl, or with `holdfast ctl` and `holdfast util`.
//!
//! The lines of a step are the exit code and the standard output. The standard error is not compared.
//! Both members have the same ids, so that tables and protobuf can be compared byte by byte.
//!
//! Worked example: `ctl put ["put","a","1"] ""` has the lines `exit 0` and `out OK\n`.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::PATIENCE;
use crate::harness::{Layout, Side};
use crate::twin::differences::names::Names;
use crate::twin::differences::output;
use crate::twin::script::step::{CommandLine, Tool};

/// `watch` never exits, so it is stopped when it has printed nothing for this time.
const QUIET: Duration = Duration::from_millis(500);

/// The file of `snapshot save`.
pub(crate) const SNAPSHOT: &str = "saved.db";

pub(crate) struct Tools {
    side: Side,
    server: PathBuf,
    folder: PathBuf,
    port: String,
}

impl Tools {
    pub(crate) fn of(side: Side, layout: &Layout) -> io::Result<Tools> {
        let (folder, port) = (layout.dir.join("commands"), layout.ports[0].0.to_string());
        fs::create_dir_all(&folder)?;
        Ok(Tools { side, server: std::path::absolute(&layout.binary)?, folder, port })
    }

    pub(crate) async fn run(
        &self,
        line: &CommandLine,
        names: &mut Names,
    ) -> io::Result<Vec<String>> {
        if line.meant == "snapshot restore" {
            self.remove_folders()?;
        }
        let (input, printed) = (self.folder.join("input"), self.folder.join("output"));
        fs::write(&input, &line.input)?;
        let mut command = self.command(line.tool);
        command.args(line.words.iter().map(|word| word.replace("$port", &self.port)));
        command.current_dir(&self.folder).env_clear().env("PATH", "/usr/bin:/bin");
        command.stdin(File::open(input)?).stdout(File::create(&printed)?).stderr(Stdio::null());
        // Restores the snapshot afterwards, because `etcdutl hashkv` changes it and so breaks its
        // checksum.
        let snapshot = self.folder.join(SNAPSHOT);
        let before = fs::read(&snapshot).ok().filter(|_| line.tool == Tool::Util);
        let end = end_of(command.spawn()?, (line.meant == "watch").then_some(&printed)).await?;
        before.map(|bytes| fs::write(snapshot, bytes)).transpose()?;
        let text = fs::read(&printed)?;
        let text: String = text.utf8_chunks().map(|it| escaped(it.valid(), it.invalid())).collect();
        let text = text.replace(&format!(":{}", self.port), ":$port");
        let text = output::comparable(&line.meant, &text, names);
        Ok([end]
            .into_iter()
            .chain(text.split_inclusive("\\n").map(|it| format!("out {it}|")))
            .collect())
    }

    fn command(&self, tool: Tool) -> Command {
        let name = if tool == Tool::Ctl { "etcdctl" } else { "etcdutl" };
        match self.side {
            Side::Etcd => Command::new(self.server.with_file_name(name)),
            Side::Holdfast => {
                let mut command = Command::new(&self.server);
                // Under its own name, the program also shows its own version.
                command.arg0(name);
                command
            }
        }
    }

    /// Removes the restored data directories, because each of etcd's takes 64 MB.
    fn remove_folders(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            }
        }
        Ok(())
    }
}

/// Waits until a command exits. With a `watched` output file, stops the command when the file no
/// longer grows.
async fn end_of(mut child: Child, watched: Option<&PathBuf>) -> io::Result<String> {
    let (mut since, mut printed) = (Instant::now(), 0);
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status.code().map_or(status.to_string(), |code| format!("exit {code}")));
        }
        let length = watched.map(fs::metadata).transpose()?.map_or(0, |file| file.len());
        if length > printed {
            (since, printed) = (Instant::now(), length);
        }
        if since.elapsed() > if printed > 0 { QUIET } else { PATIENCE } {
            child.kill()?;
            return child.wait().map(|_| "no end".to_owned());
        }
        sleep(Duration::from_millis(2)).await;
    }
}

/// Escapes text so that it fits on one line of a script.
fn escaped(valid: &str, invalid: &[u8]) -> String {
    let letter = |letter: char| match letter {
        '"' | '\'' => letter.to_string(),
        _ => letter.escape_debug().to_string(),
    };
    valid.chars().map(letter).collect::<String>() + &invalid.escape_ascii().to_string()
}
