//! The steps and the faults of the control experiment. The new member gets the same commands,
//! whether it is etcd or Holdfast.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use super::Trial;
use super::past::LASTING;
use crate::takeover::operator::json;
use crate::takeover::patiently;

type Phase = fn(&mut Trial<'_>) -> Result<(), String>;

pub(super) const PHASES: [(&str, Phase); 8] = [
    ("The newcomer joins as a learner.", join),
    ("It is killed, and starts again.", restart),
    ("It is promoted, and an etcd is removed.", replace_etcd),
    ("It hangs for 3 s.", hang),
    ("It takes the leadership.", lead),
    ("3,000 leases end.", await_expiry),
    ("The store is compacted twice.", compact_twice),
    ("It is killed as the leader, and starts again.", restart),
];

/// Extra time at the end of each phase, so that its late effects are measured.
pub(super) const SETTLING: Duration = Duration::from_secs(2);

const NEWCOMER: usize = 3;
const LEAVING: usize = 2;
const SHORT_TTL: i64 = 15;

fn join(trial: &mut Trial<'_>) -> Result<(), String> {
    let (name, url) = (trial.site.next_name(trial.newcomer), trial.site.peer_url(NEWCOMER));
    trial.ask(0, &format!("member add {name} --learner --peer-urls={url}"))?;
    trial.await_service(0..3)?;
    let all = format!("{},{name}={url}", trial.site.founders());
    let command = trial.site.command(trial.newcomer, NEWCOMER, &all);
    trial.site.install(NEWCOMER, &format!("{command} --initial-cluster-state=existing"))?;
    trial.await_newcomer()
}

fn restart(trial: &mut Trial<'_>) -> Result<(), String> {
    trial.site.kill(NEWCOMER);
    sleep(Duration::from_secs(3));
    trial.site.start(NEWCOMER)?;
    trial.await_newcomer()
}

fn replace_etcd(trial: &mut Trial<'_>) -> Result<(), String> {
    let (new, old) = (trial.id(NEWCOMER)?, trial.id(LEAVING)?);
    trial.ask(0, &format!("member promote {new}"))?;
    trial.ask(0, &format!("member remove {old}"))?;
    trial.site.kill(LEAVING);
    Ok(())
}

fn hang(trial: &mut Trial<'_>) -> Result<(), String> {
    let process = trial.site.process(NEWCOMER)?;
    process.pause();
    sleep(Duration::from_secs(3));
    process.resume();
    Ok(())
}

/// Grants short leases, and makes the new member the leader. A new leader renews all leases, so
/// they expire together.
fn lead(trial: &mut Trial<'_>) -> Result<(), String> {
    trial.grant(LASTING.end..LASTING.end + 3000, SHORT_TTL, 0)?;
    trial.let_lead(NEWCOMER)
}

fn await_expiry(trial: &mut Trial<'_>) -> Result<(), String> {
    sleep(Duration::from_secs(SHORT_TTL.unsigned_abs()));
    patiently(|| match trial.ask(0, &format!("get /{SHORT_TTL}/ --prefix --limit=1"))?.trim() {
        "" => Ok(()),
        key => Err(format!("the key {key} still lives")),
    })
}

fn compact_twice(trial: &mut Trial<'_>) -> Result<(), String> {
    trial.compact()?;
    sleep(SETTLING);
    trial.compact()?;
    let leads =
        trial.status(NEWCOMER, "/leader")? == trial.status(NEWCOMER, "/header/member_id")?;
    leads.then_some(()).ok_or("the newcomer has lost the leadership".to_owned())
}

impl Trial<'_> {
    pub(super) fn let_lead(&mut self, place: usize) -> Result<(), String> {
        let (id, voters) = (self.id(place)?, [0, 1, place.max(LEAVING)]);
        let urls = self.site.client_urls(voters.into_iter());
        patiently(|| {
            self.terminal.run(&format!("ETCDCTL_ENDPOINTS={urls} holdfast ctl move-leader {id}"))
        })
        .map(drop)
    }

    pub(super) fn check_end(&mut self) -> Result<(), String> {
        let voters = [0, 1, NEWCOMER];
        voters.into_iter().try_for_each(|place| self.site.check_alive(place))?;
        self.site.read_logs()?;
        self.await_service(voters.into_iter())?;
        let revision = self.status(0, "/header/revision")?;
        let answers =
            json(&self.ask(0, &format!("endpoint hashkv --cluster -w json --rev={revision}"))?)?;
        let hashes = BTreeSet::from([0, 1, 2].map(|at| answers[at]["HashKV"]["hash"].as_u64()));
        match self.ask(0, "alarm list")?.trim() {
            "" if hashes.len() == 1 && !hashes.contains(&None) => Ok(()),
            "" => Err(format!("the hashes differ: {answers}")),
            alarms => Err(format!("an alarm is active: {alarms}")),
        }
    }

    /// Waits until the new member serves. A Holdfast member must also have compared its data with etcd's.
    fn await_newcomer(&mut self) -> Result<(), String> {
        self.ask(NEWCOMER, "get none --consistency=s")?;
        patiently(|| {
            let status = json(&self.terminal.ctl("takeover status -w json")?)?;
            if status["next"]["step"] == "refused" { Err(status.to_string()) } else { Ok(()) }
        })
    }

    fn id(&mut self, place: usize) -> Result<String, String> {
        self.status(place, "/header/member_id").map(|id| format!("{id:x}"))
    }
}
