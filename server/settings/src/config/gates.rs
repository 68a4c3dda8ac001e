//! Reads `--feature-gates`: etcd's list of `Name=bool` pairs.
//!
//! Law: a name that etcd does not know is an error; a feature gate that changes nothing here causes
//! a warning with the reason; `AllAlpha` and `AllBeta` set all feature gates of their stage that
//! are not named.
//!
//! Worked example: `AllAlpha=true,InitialCorruptCheck=false` switches on every alpha feature gate
//! but that one.

use std::collections::BTreeMap;

use super::value;

/// A feature gate of etcd 3.7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gate {
    pub name: &'static str,
    /// ALPHA or BETA.
    pub stage: &'static str,
    pub default: bool,
    /// Why changing this gate has no effect in Holdfast. Empty if it has an effect.
    inert: &'static str,
}

const fn gate(name: &'static str, stage: &'static str, default: bool, inert: &'static str) -> Gate {
    Gate { name, stage, default, inert }
}

/// The number of feature gates. Using the length of [`GATES`] in a type instead makes rustc report
/// a cycle in optimised, non-incremental builds.
const GATES_COUNT: usize = 9;

/// All feature gates, in the order of their names.
pub const GATES: [Gate; GATES_COUNT] = [
    gate("CompactHashCheck", "ALPHA", false, ""),
    gate("FastLeaseKeepAlive", "BETA", true, "a renewal never waits long for other writes"),
    gate("InitialCorruptCheck", "ALPHA", false, ""),
    gate("LeaseCheckpoint", "ALPHA", false, "what is left of leases is always replicated"),
    gate("LeaseCheckpointPersist", "ALPHA", false, "what is left of leases is always stored"),
    gate("PriorityRequest", "ALPHA", false, "a leader's own revocations are never refused"),
    gate("SetMemberLocalAddr", "ALPHA", false, ""),
    gate("StopGRPCServiceOnDefrag", "ALPHA", false, "a defragmentation stops nothing"),
    gate("TxnModeWriteWithSharedBuffer", "BETA", true, "reads never copy a buffer"),
];

/// The value of every feature gate, in the order of [`GATES`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureGates(pub [bool; GATES_COUNT]);

impl FeatureGates {
    /// Reads the flag's text.
    ///
    /// # Errors
    /// etcd's message: a pair is malformed or unknown, or two feature gates conflict.
    pub fn parse(text: &str) -> Result<FeatureGates, String> {
        let mut given = BTreeMap::new();
        for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            let (name, value) =
                pair.split_once('=').ok_or_else(|| format!("missing bool value for {pair}"))?;
            let (name, value) = (name.trim(), value.trim());
            let known = GATES.iter().any(|gate| gate.name == name);
            if !known && name != "AllAlpha" && name != "AllBeta" {
                return Err(format!("unrecognized feature gate: {name}"));
            }
            let value = value::switch(value)
                .map_err(|error| format!("invalid value of {name}={value}, err: {error}"))?;
            given.insert(name, value);
        }
        let gates = FeatureGates(GATES.map(|gate| {
            let all = if gate.stage == "ALPHA" { "AllAlpha" } else { "AllBeta" };
            let value = given.get(gate.name).or_else(|| given.get(all));
            value.copied().unwrap_or(gate.default)
        }));
        if gates.is_on("LeaseCheckpointPersist") && !gates.is_on("LeaseCheckpoint") {
            return Err(
                "enabling feature gate LeaseCheckpointPersist requires enabling feature gate \
                        LeaseCheckpoint"
                    .into(),
            );
        }
        Ok(gates)
    }

    /// Switches a feature gate on, for an old flag that it has replaced.
    pub(crate) fn switch_on(&mut self, name: &str) {
        if let Some(at) = GATES.iter().position(|gate| gate.name == name) {
            self.0[at] = true;
        }
    }

    pub fn is_on(&self, name: &str) -> bool {
        let at = GATES.iter().position(|gate| gate.name == name);
        at.is_some_and(|at| self.0[at])
    }

    /// One line for each feature gate whose value changes nothing.
    pub fn warnings(&self) -> impl Iterator<Item = String> + '_ {
        let changed = GATES.iter().zip(self.0).filter(|(gate, value)| gate.default != *value);
        let inert = changed.filter(|(gate, _)| !gate.inert.is_empty());
        inert.map(|(gate, value)| {
            format!("--feature-gates {}={value} changes nothing: {}", gate.name, gate.inert)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_values_and_stages_of_feature_gates_are_parsed() {
        let defaults = FeatureGates::parse("").expect("nothing is given");
        assert!(defaults.is_on("FastLeaseKeepAlive") && !defaults.is_on("CompactHashCheck"));
        let some = FeatureGates::parse("AllAlpha=true, InitialCorruptCheck=false,AllBeta=0");
        let some = some.expect("three pairs");
        assert!(some.is_on("CompactHashCheck") && !some.is_on("InitialCorruptCheck"));
        assert!(!some.is_on("TxnModeWriteWithSharedBuffer"));
        assert_eq!(defaults.warnings().count(), 0);
    }

    #[test]
    fn feature_gates_that_etcd_refuses_are_refused() {
        let cases = [
            ("Nope=true", "unrecognized feature gate: Nope"),
            ("CompactHashCheck", "missing bool value for CompactHashCheck"),
            (
                "LeaseCheckpointPersist=true",
                "enabling feature gate LeaseCheckpointPersist requires",
            ),
            ("CompactHashCheck=maybe", "invalid value of CompactHashCheck=maybe, err: "),
        ];
        for (text, error) in cases {
            let found = FeatureGates::parse(text).expect_err(text);
            assert!(found.starts_with(error), "{found}");
        }
    }
}
