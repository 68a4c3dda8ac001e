//! Earlier paths of public items, so that programs that use these paths keep compiling.

pub use crate::kill::{history, verdict, worker};

pub mod member {
    pub use crate::harness::{Layout, Process as Member, kill_all};
}

pub mod arguments {
    use clap::Parser;

    use crate::command_line::Command;
    use crate::kill::Options;

    pub const USAGE: &str = "usage: holdfast-jepsen kill --binary PATH [--members 3] [--rounds 1000] \
    [--writes 200000] [--all-every 50] [--seed N] [--dir DIR] [--minutes 120] [-- FLAGS OF THE MEMBERS]

Runs a cluster of real processes, kills its members at random while clients write to all of them, and
fails if anything acknowledged is lost, or if nothing was tested. DIR must not hold members of an earlier
run; without it, one below the system's folder for temporary files is used, and removed when all was well.";

    pub fn parse(arguments: &[String]) -> Result<(Options, bool), String> {
        let words = ["holdfast-jepsen"].into_iter().chain(arguments.iter().map(String::as_str));
        match Command::try_parse_from(words).map_err(|refusal| refusal.to_string())? {
            Command::Kill(flags) => Ok(flags.into_options()),
            Command::Twin(_) | Command::Faults(_) => {
                Err("the first word must be the name of a test: kill".to_owned())
            }
        }
    }
}

#[doc(hidden)]
impl crate::twin::generate::Generator {
    pub fn learn(&mut self, step: &crate::twin::script::step::Step, lines: &[String]) {
        self.record_answer(step, lines);
    }
}
