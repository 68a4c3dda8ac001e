//! The load generator as a program. It prints the results, and has exit code 1 when an answer was
//! wrong.

use std::process::ExitCode;

use clap::Parser;
use holdfast_benches::loadgen::{Config, run};
use holdfast_jepsen::runs::verdict;

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    config: Config,
    /// Print one JSON object instead of text. It omits the timeline.
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let has_passed = run(&options.config).map(|report| {
        if options.json {
            println!("{}", report.json());
        } else {
            println!("{report}");
            for (nth, cell) in report.tally.timeline.iter().enumerate() {
                let (time, worst) = (nth as f64 / 10.0, cell.worst as f64 / 1e6);
                println!("{time:>6.1} s  {:>8} calls  worst {worst:>9.3} ms", cell.count);
            }
        }
        report.errors() == 0
    });
    verdict("loadgen: ", has_passed)
}
