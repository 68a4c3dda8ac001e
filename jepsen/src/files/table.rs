//! Reads the table of procedures. The first comment of `jepsen/files.txt` describes its form.
//!
//! Worked example: `== copy-{} 3 cp tar` begins the procedures `copy-cp` and `copy-tar`, each with
//! three members.

#[derive(Clone, Debug)]
pub(super) struct Procedure {
    pub name: String,
    pub members: usize,
    /// The shell functions that its commands may call.
    pub functions: String,
    /// The steps, each with the number of its line.
    pub steps: Vec<(usize, Step)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Flags(String),
    Start,
    Stop,
    Kill,
    Write { count: usize, bytes: usize },
    Run(String),
    Save(String),
    SaveBusy(String),
    Rewind,
    Beside(String),
    Differs,
    EtcdMayFail,
}

impl Procedure {
    pub(super) fn is_named(&self, part: &str) -> bool {
        self.name.contains(part)
    }
}

/// Parses the procedures. Each difference that they name must appear in the document `differences`.
pub(super) fn parse(table: &str, differences: &str) -> Result<Vec<Procedure>, String> {
    let (mut procedures, mut functions) = (Vec::<Procedure>::new(), String::new());
    let mut variants = Vec::new();
    for (number, line) in (1..).zip(table.lines().map(str::trim)) {
        let at = |why: String| format!("line {number}: {why}");
        if let Some(function) = line.strip_prefix("define ") {
            functions += &format!("{function}\n");
        } else if let Some(head) = line.strip_prefix("== ") {
            let mut words = head.split_whitespace();
            let (name, members) = (words.next(), words.next().and_then(|word| word.parse().ok()));
            let (Some(name), Some(members @ 1..=9)) = (name, members) else {
                return Err(at("a head needs a name, and from 1 to 9 members".to_owned()));
            };
            variants = words.collect();
            if variants.is_empty() {
                variants.push("");
            }
            for name in variants.iter().map(|variant| name.replace("{}", variant)) {
                if name.contains('/') || procedures.iter().any(|other| other.name == name) {
                    return Err(at(format!("the name {name} is taken, or has a slash")));
                }
                let functions = functions.clone();
                procedures.push(Procedure { name, members, functions, steps: Vec::new() });
            }
        } else if !line.is_empty() && !line.starts_with('#') {
            if variants.is_empty() {
                return Err(at("a step needs a head above it".to_owned()));
            }
            for (procedure, variant) in procedures.iter_mut().rev().zip(variants.iter().rev()) {
                let steps = steps(&line.replace("{}", variant), differences).map_err(at)?;
                procedure.steps.extend(steps.into_iter().map(|step| (number, step)));
            }
        }
    }
    match procedures.iter().find(|is| !is.steps.iter().any(|(_, step)| *step == Step::Start)) {
        Some(idle) => Err(format!("{} starts no member, so it checks nothing", idle.name)),
        None => Ok(procedures),
    }
}

fn steps(mut line: &str, differences: &str) -> Result<Vec<Step>, String> {
    let mut steps = Vec::new();
    while !line.is_empty() {
        let takes_rest = ["run ", "save ", "save-busy ", "differs "].map(|is| line.starts_with(is));
        let split = line.split_once(", ").filter(|_| !takes_rest.contains(&true));
        let (text, rest) = split.unwrap_or((line, ""));
        steps.push(step(text, differences)?);
        line = rest;
    }
    Ok(steps)
}

fn step(text: &str, differences: &str) -> Result<Step, String> {
    Ok(match text.split_once(' ').unwrap_or((text, "")) {
        ("start", "") => Step::Start,
        ("stop", "") => Step::Stop,
        ("kill", "") => Step::Kill,
        ("rewind", "") => Step::Rewind,
        ("etcd-may-fail", "") => Step::EtcdMayFail,
        ("write", "") => Step::Write { count: 30, bytes: 1_000 },
        ("write", sizes) => {
            let numbers = sizes.split_once(" of ").map(|(a, b)| (a.parse(), b.parse()));
            let Some((Ok(count), Ok(bytes))) = numbers else {
                return Err(format!("{text:?} is not of the form \"write COUNT of BYTES\""));
            };
            Step::Write { count, bytes }
        }
        ("flags", flags) => Step::Flags(flags.to_owned()),
        ("beside", flags) => Step::Beside(flags.to_owned()),
        ("run", command) => Step::Run(command.to_owned()),
        ("save", command) => Step::Save(command.to_owned()),
        ("save-busy", command) => Step::SaveBusy(command.to_owned()),
        ("differs", words) if !words.is_empty() && differences.contains(words) => Step::Differs,
        ("differs", words) => return Err(format!("the page of differences lacks {words:?}")),
        _ => return Err(format!("{text:?} is no step")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_procedures_is_valid_and_its_differences_are_documented() {
        let (table, page) =
            (include_str!("../../files.txt"), include_str!("../../../docs/DIFFERENCES.md"));
        assert!(!parse(table, page).expect("it is valid").is_empty());
        assert!(parse(table, "").is_err(), "it names a difference");
    }

    #[test]
    fn each_variant_of_a_procedure_gets_its_own_steps() {
        let procedures = parse("== a-{} 3 cp mv\nstart, run {} x, y", "").expect("it is valid");
        assert_eq!((procedures[0].name.as_str(), procedures[0].members), ("a-cp", 3));
        assert_eq!(procedures[1].steps, [(2, Step::Start), (2, Step::Run("mv x, y".into()))]);
        for wrong in ["start", "== a 0\nstart", "== a 1\nstop", "== a 1 x y\nstart", "== a 1\ngo"] {
            assert!(parse(wrong, "").is_err(), "{wrong}");
        }
    }
}
