//! Tests of `util pod scale` and `util pod restore` with real processes.
//!
//! `server/packaging/helm/tests` runs both under Helm and Kubernetes, also with TLS.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use super::replacement::AUTO;
use crate::rig::{Cluster, has_all, holdfast, printed, run};

impl Cluster {
    fn scale(&self, wanted: &[usize], more: &[&str]) -> Command {
        let urls: Vec<String> = wanted.iter().map(|at| self.peer_url(*at)).collect();
        let mut command = holdfast(&["util", "pod", "scale", "--give-up-after=1m"]);
        command.args(["--peer-urls", &urls.join(",")]);
        command.args(more).env("ETCDCTL_ENDPOINTS", self.client_url(0));
        command.env("ETCDCTL_COMMAND_TIMEOUT", "2s");
        command
    }

    /// Starts a member that waits until it is added.
    fn start_pod(&mut self, at: usize) {
        self.start_in(at, &(0..self.size()).collect::<Vec<_>>(), "existing", &[AUTO]);
    }
}

/// The output of a command that must end with this code.
fn ends(command: &mut Command, code: i32) -> String {
    let (found, said) = printed(command);
    assert_eq!(found, Some(code), "{said}");
    said
}

/// The lines of a child's standard error, which must be piped.
pub(super) fn error_lines(child: &mut Child) -> impl Iterator<Item = String> {
    BufReader::new(child.stderr.as_mut().expect("it is piped")).lines().map_while(Result::ok)
}

/// Runs a command until it prints `text`, and kills it.
fn interrupt(command: &mut Command, text: &str) {
    let mut child = command.stderr(Stdio::piped()).spawn().expect("the binary runs");
    let is_said = error_lines(&mut child).any(|line| line.contains(text));
    child.kill().and_then(|()| child.wait()).expect("it ends");
    assert!(is_said, "{text}");
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn scaling_continues_after_a_kill_and_keeps_the_quorum() {
    let mut cluster = Cluster::begin("pod-scale", 3, 1);
    cluster.put(0, "before").await;
    has_all(&ends(&mut cluster.scale(&[1, 2], &[]), 1), &["no voter has one of --peer-urls"]);
    has_all(&ends(&mut cluster.scale(&[0, 1, 2], &["--only=remove"]), 0), &["members: 1"]);
    interrupt(&mut cluster.scale(&[0, 1, 2], &[]), "has not started");
    assert_eq!(cluster.members(0).await.len(), 2);
    interrupt(
        &mut cluster.scale(&[1, 0], &["--only=remove", "--before-restart"]),
        "has not started",
    );
    (1..3).for_each(|at| cluster.start_pod(at));
    has_all(&ends(&mut cluster.scale(&[0, 1, 2], &[]), 0), &["members: 3"]);
    assert!(cluster.members(2).await.iter().all(|member| !member.is_learner));
    assert!(cluster.has(2, "before").await);
    has_all(&ends(&mut cluster.scale(&[0], &["--only=add"]), 0), &["members: 3"]);

    cluster.kill(1);
    let unhealthy = format!("{} is not healthy", cluster.peer_url(1));
    interrupt(&mut cluster.scale(&[0, 1], &[]), &unhealthy);
    interrupt(&mut cluster.scale(&[0, 1, 2], &["--before-restart"]), &unhealthy);
    has_all(&ends(&mut cluster.scale(&[0, 2, 1], &["--before-restart"]), 0), &["members: 3"]);
    // The stopped member must be removed before the running one, or the quorum would be lost.
    has_all(&ends(&mut cluster.scale(&[0], &[]), 0), &["members: 1"]);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn a_scaling_run_does_not_add_a_member_that_another_run_has_removed() {
    let cluster = Cluster::begin("pod-rollback", 2, 1);
    let mut grow = cluster.scale(&[0, 1], &[]).stderr(Stdio::piped()).spawn().expect("it runs");
    let mut lines = error_lines(&mut grow);
    assert!(lines.any(|line| line.contains("has not started")));
    has_all(&ends(&mut cluster.scale(&[0], &[]), 0), &["members: 1"]);
    assert!(lines.any(|line| line.contains("was removed meanwhile")));
    drop(lines);
    assert_eq!(grow.wait().expect("it ends").code(), Some(1));
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn root_gets_its_password_only_while_authentication_is_off() {
    let mut cluster = Cluster::prepare("pod-auth", 1);
    cluster.start_in(0, &[0], "new", &["--bcrypt-cost=4"]);
    cluster.change(0, &["user", "add", "root:earlier"], "already exists");
    let mut enable = cluster.scale(&[0], &["--enable-auth"]);
    has_all(&ends(&mut enable, 1), &["needs ETCDCTL_USER=root"]);
    enable.env("ETCDCTL_USER", "root").env("ETCDCTL_PASSWORD", "a:b c");
    ends(&mut enable, 0);
    assert!(!ends(&mut enable, 0).contains("enabled"));
    let said = ends(enable.env("ETCDCTL_PASSWORD", "earlier"), 1);
    assert!(said.contains("check ETCDCTL_PASSWORD") && !said.contains("earlier"), "{said}");
    assert!(!cluster.ctl(0, &["get", "a"]).0);
    assert!(cluster.ctl(0, &["get", "a", "--user=root", "--password=a:b c"]).0);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn only_the_first_member_of_an_empty_cluster_restores() {
    let mut source = Cluster::begin("pod-source", 1, 1);
    source.put(0, "archived").await;
    let archive = source.layout.data_dir(0).with_file_name("archive").display().to_string();
    source.start_in(0, &[0], "new", &["--archive-url", &archive]);
    let has_snapshot = || run("util", &["snapshot", "list", "--from", &archive]).0.then_some(());
    source.blocking_wait_until(0, has_snapshot).expect("the archive begins");

    let mut cluster = Cluster::prepare("pod-restore", 3);
    let flags = [0, 1].map(|at| cluster.arguments(at));
    let restore = |at: usize, installing: &str| {
        let mut command = holdfast(&["util", "pod", "restore", "--from", &archive]);
        command.args(["--installing", installing, "--"]).args(&flags[at]);
        command
    };
    has_all(&ends(&mut restore(0, "false"), 0), &["already installed"]);
    has_all(&ends(&mut restore(1, "true"), 0), &["from the first one"]);
    interrupt(&mut restore(0, "true"), "answers that it is empty");
    (1..3).for_each(|at| cluster.start_pod(at));
    let unfinished = cluster.layout.data_dir(0).join("restoring/member/wal");
    fs::create_dir_all(&unfinished).expect("is made");
    fs::write(unfinished.join("end"), "").expect("is written");
    let (data_dir, former) = (cluster.layout.data_dir(0), ["lost", "lost.older", "lost.older.1"]);
    for name in former {
        fs::create_dir_all(data_dir.join("member").join(name).join("wal")).expect("is made");
    }
    has_all(&ends(&mut restore(0, "true"), 0), &["the state is that of revision"]);
    assert!(former.iter().all(|name| data_dir.join(name).join("wal").is_dir()));
    has_all(&ends(&mut restore(0, "true"), 0), &["already has data"]);
    cluster.start_pod(0);
    ends(&mut cluster.scale(&[0, 1, 2], &[]), 0);
    cluster.put(2, "later").await;

    cluster.lose_data(0);
    has_all(&ends(&mut restore(0, "true"), 0), &["already has data"]);
    cluster.start_pod(0);
    cluster.put(0, "returned").await;
    assert!(cluster.has(0, "archived").await && cluster.has(0, "later").await);
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
async fn a_snapshot_leaves_one_pod_and_enters_another_through_pipes() {
    let source = Cluster::begin("pod-pipe", 1, 1);
    source.put(0, "piped").await;
    let mut save = holdfast(&["ctl", "snapshot", "save", "--stdout"]);
    let saved =
        save.env("HOLDFAST_DEFAULT_ENDPOINTS", source.client_url(0)).output().expect("it runs");
    save.env("HOLDFAST_DEFAULT_ENDPOINTS", "unix://none");
    ends(save.args(["--endpoints", &source.client_url(0)]), 0);

    let mut cluster = Cluster::prepare("pod-upload", 1);
    let folder = cluster.layout.dir.to_path_buf();
    let pod = || {
        let mut command = holdfast(&["util", "pod"]);
        command.env("TMPDIR", &folder);
        command
    };
    let upload = |bytes: &[u8], code| {
        fs::write(folder.join("sent"), bytes).expect("is written");
        ends(pod().arg("upload").stdin(fs::File::open(folder.join("sent")).expect("opens")), code)
    };
    has_all(&upload(&saved.stdout, 1), &["no restore waits"]);
    let mut restore = pod();
    restore.args(["restore", "--upload", "--installing=true", "--"]).args(cluster.arguments(0));
    interrupt(&mut restore, "waiting for a snapshot");
    for cut in [0, 32, saved.stdout.len() - 512] {
        has_all(&upload(&saved.stdout[..cut], 1), &["no complete snapshot"]);
    }
    upload(&saved.stdout, 0);
    ends(&mut restore, 0);
    assert!(!folder.join("holdfast-upload").exists());
    cluster.start_pod(0);
    cluster.put(0, "later").await;
    assert!(cluster.has(0, "piped").await);
}

#[test]
#[cfg_attr(not(long_tests), ignore = "set HOLDFAST_LONG_TESTS")]
fn hooks_need_no_cluster_during_an_installation_and_refuse_what_cannot_work() {
    let mut cluster = Cluster::prepare("pod-hooks", 2);
    let mut hook = cluster.scale(&[0, 1], &[]);
    hook.envs([("HOLDFAST_HOOK", "prepare"), ("WANTED_ETCD_INITIAL_CLUSTER", "a,b")]);
    has_all(&ends(hook.env("WANTED_NETWORK_POLICY", "default"), 0), &["no cluster runs yet"]);
    hook.envs([("APPLIED_ETCD_INITIAL_CLUSTER", "a,b"), ("APPLIED_INSTALLING", "true")]);
    has_all(&ends(&mut hook, 1), &["would add a NetworkPolicy"]);
    ends(hook.env("APPLIED_NETWORK_POLICY", "false"), 1);
    ends(hook.env("APPLIED_NETWORK_POLICY", "default"), 0);
    has_all(&ends(hook.env("APPLIED_ETCD_INITIAL_CLUSTER", "a"), 1), &["replicas cannot change"]);
    hook.envs([("APPLIED_FIXED_VALUES", "size=1"), ("WANTED_FIXED_VALUES", "size=2")]);
    has_all(&ends(&mut hook, 1), &["cannot change from `size=1` to `size=2`"]);
    cluster.start_in(0, &[0], "new", &[]);
    interrupt(hook.env("HOLDFAST_HOOK", "check"), "no member is added");
}
