//! Metrics of the states that need an operator. `docs/monitoring/alerts.yml` has a rule for each, and
//! `server/telemetry/tests/alerts.yml` tests the rules.
//!
//! Worked example: the disk is full, and the member closes its client ports.
//! `holdfast_withdrawn{reason="DiskFull"}` is 1.

use std::cell::Cell;

use holdfast_core::api::status::Status;
use holdfast_core::api::withdrawal::{Trouble, Withdrawal};
use holdfast_core::fencing::advice::{Consequence, Finding};
use holdfast_core::node::fact::Fact;
use holdfast_member::telemetry::series::Exposition;
use holdfast_storage::disk::Disk;

#[derive(Debug, Default)]
pub struct Attention {
    withdrawal: Cell<Option<Withdrawal>>,
    finding: Cell<Option<Finding>>,
    pub differs_from_etcd: Cell<bool>,
}

impl Attention {
    pub fn observe(&self, status: &Status, facts: &[Fact]) {
        self.withdrawal.set(status.withdrawal);
        for fact in facts {
            match fact {
                Fact::Found(found) => self.finding.set(Some(found.finding)),
                Fact::Resolved(finding) => self.finding.update(|it| it.filter(|it| it != finding)),
                _ => {}
            }
        }
    }

    pub fn render(&self, exposition: &mut Exposition<'_>) {
        let findings =
            |wanted| Finding::ALL.into_iter().filter(move |it| it.consequence() == wanted);
        let help = "1 while this member sends its clients to other members, by reason.";
        let mut family = exposition.gauge("holdfast_withdrawn", help);
        let troubles = Trouble::ALL.into_iter().filter(|trouble| *trouble != Trouble::Fenced);
        let troubles = troubles.map(|it| (format!("{it:?}"), Withdrawal::Trouble(it)));
        let others =
            findings(Consequence::Withdraws).map(|it| (format!("{it:?}"), Withdrawal::Finding(it)));
        for (name, reason) in troubles.chain(others) {
            let holds = self.withdrawal.get() == Some(reason);
            family.labelled(&format!("{{reason=\"{name}\"}}"), u8::from(holds));
        }
        let help = "1 while this member goes on beside a problem that its log explains.";
        let mut family = exposition.gauge("holdfast_finding", help);
        for finding in findings(Consequence::GoesOn) {
            let holds = self.finding.get() == Some(finding);
            family.labelled(&format!("{{finding=\"{finding:?}\"}}"), u8::from(holds));
        }
        let help =
            "1 if this member has found that its data differ from those of an etcd in its cluster.";
        exposition
            .gauge("holdfast_differs_from_etcd", help)
            .value(u8::from(self.differs_from_etcd.get()));
    }
}

/// Appends the space of the volumes. This asks the file systems, so it must not run on the driver's thread.
pub(super) fn render_space(exposition: &mut Exposition<'_>, disk: &dyn Disk) {
    let log = disk.is_log_apart().then(|| disk.log_space().ok()).flatten();
    let volumes = [(r#"{volume="data"}"#, disk.space().ok()), (r#"{volume="log"}"#, log)];
    let volumes = || volumes.into_iter().filter_map(|(labels, space)| Some((labels, space?)));
    let mut family =
        exposition.gauge("holdfast_disk_free_bytes", "Bytes that the member can still write.");
    volumes().for_each(|(labels, space)| family.labelled(labels, space.free));
    let mut family = exposition.gauge("holdfast_disk_size_bytes", "The size of the file system.");
    volumes().for_each(|(labels, space)| family.labelled(labels, space.total));
}

#[cfg(test)]
mod tests {
    use holdfast_core::api::response::AlarmKind;

    use super::*;

    const RULES: &str = include_str!("../../../../docs/monitoring/alerts.yml");
    const TESTS: &str = include_str!("../../tests/alerts.yml");

    #[test]
    fn each_state_fires_a_rule_in_the_tests_of_the_rules() {
        let mut text = String::new();
        Attention::default().render(&mut Exposition::new(&mut text));
        let own = text.lines().filter_map(|line| line.strip_suffix(" 0"));
        let alarms = [AlarmKind::NoSpace, AlarmKind::Corrupt].map(|kind| match kind {
            AlarmKind::NoSpace | AlarmKind::Corrupt => {
                format!("etcd_debugging_server_alarms{{alarm_type=\"{}\"}}", kind.name())
            }
        });
        let states = Vec::from_iter(own.map(str::to_owned).chain(alarms));
        assert!(states.len() > 10, "{states:?}");
        for state in states.iter().map(String::as_str).chain(["holdfast_fenced"]) {
            let (name, labels) = state.split_once('{').unwrap_or((state, ""));
            let series = format!("{name}{{job=\"sick\", instance=\"a\"");
            let is_tested = |line: &str| line.contains(&series) && line.contains(labels);
            assert!(TESTS.lines().any(is_tested), "no test has {state}");
        }
    }

    #[test]
    fn each_rule_has_a_test() {
        for rule in RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
            assert!(TESTS.contains(&format!("alertname=\"{rule}\"")), "no test has {rule}");
        }
    }
}
