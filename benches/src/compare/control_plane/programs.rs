//! The processes of Kubernetes: the API server, the controller manager, the scheduler, and kwok.
//!
//! Each client of the API server has a user of its own, so that the server's priorities for leader
//! elections hold. Left out: authorization, which costs the store nothing.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdfast_jepsen::harness::{Process, free_port};
use serde_json::json;

use super::api::Api;
use super::{Run, at, patiently};
use crate::compare::trials::output_of;

const API_SERVER: &str = "kube-apiserver";
const CLIENTS: [&str; 3] = ["kube-controller-manager", "kube-scheduler", "kwok"];

/// The patched version that `.ci/kwok` builds. The release would leave the stores less CPU time.
const KWOK_VERSION: &str = "0.8.0-resuming";

/// The flags of each program. `CERTIFICATES` stands for the folder of the certificates.
const FLAGS: [&str; 4] = [
    "--bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
     --service-cluster-ip-range=10.96.0.0/24 --token-auth-file=tokens.csv \
     --etcd-cafile=CERTIFICATES/ca.crt --etcd-certfile=CERTIFICATES/own.crt \
     --etcd-keyfile=CERTIFICATES/own.key --tls-cert-file=CERTIFICATES/own.crt \
     --tls-private-key-file=CERTIFICATES/own.key --service-account-issuer=compare \
     --service-account-key-file=CERTIFICATES/own.crt \
     --service-account-signing-key-file=CERTIFICATES/own.key",
    "--secure-port=0 --kube-api-qps=100 --kube-api-burst=200 --root-ca-file=CERTIFICATES/ca.crt",
    "--secure-port=0 --config=scheduler.yaml",
    "--config=kubelets.yaml --manage-all-nodes --node-lease-duration-seconds=40 --v=WARN",
];

/// The scheduler compares the fewest nodes that it can, which leaves CPU time to the stores.
const SCHEDULER: &str = "apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
percentageOfNodesToScore: 1
clientConnection: {kubeconfig: kube-scheduler.json, qps: 100, burst: 200}
";

pub(super) struct Programs {
    /// The running programs. The API server is the first.
    running: Vec<Program>,
    api: Api,
}

struct Program {
    command: Command,
    log: PathBuf,
    process: Process,
}

pub(super) fn check_installed() -> Result<(), String> {
    for name in [API_SERVER].into_iter().chain(CLIENTS) {
        let fault = match output_of(Command::new(name).arg("--version")) {
            Err(_) => format!("{name} is not on the path"),
            Ok(version) if name == "kwok" && !version.contains(KWOK_VERSION) => {
                format!("kwok must have the version {KWOK_VERSION}")
            }
            Ok(_) => continue,
        };
        return Err(format!("{fault}; benches/README.md says how to get it"));
    }
    Ok(())
}

impl Programs {
    /// Starts all programs. Their files go to `folder`, and their logs to `logs`.
    pub(super) fn start(
        store_urls: &str,
        run: &Run<'_>,
        folder: &Path,
        logs: &Path,
    ) -> Result<Programs, String> {
        let certificates = &run.setting.certificates;
        let certificates = certificates.canonicalize().map_err(at(certificates))?;
        let port = free_port().map_err(|error| error.to_string())?;
        let token = write_files(folder, &certificates, port)?;
        let start = |name: &str, flags: &str, more: &[String]| {
            let place = certificates.display().to_string();
            let mut command = Command::new(name);
            command.args(flags.split(' ').map(|flag| flag.replace("CERTIFICATES", &place)));
            command.args(more).current_dir(folder);
            Program::start(command, logs.join(format!("{name}.log")))
        };
        let mut more =
            vec![format!("--secure-port={port}"), format!("--etcd-servers={store_urls}")];
        if run.options.quick {
            // With the default of five minutes, the run would end before the first compaction.
            more.push("--etcd-compaction-interval=20s".to_owned());
        }
        let mut running = vec![start(API_SERVER, FLAGS[0], &more)?];
        let api = Api::new(run.tls.https(port, Duration::from_secs(70)), &token);
        patiently(|| api.text("/readyz"))?;
        for (name, flags) in CLIENTS.into_iter().zip(&FLAGS[1..]) {
            running.push(start(name, flags, &[format!("--kubeconfig={name}.json")])?);
        }
        Ok(Programs { running, api })
    }

    pub(super) fn api(&self) -> &Api {
        &self.api
    }

    pub(crate) fn api_server(&self) -> (Api, u32) {
        (self.api.clone(), self.running[0].process.pid())
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.running.iter().map(|program| program.process.pid()).collect()
    }

    pub(crate) fn wait_for_leaders(&self) -> Result<(), String> {
        let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
        let wait = |name| patiently(|| self.api.text(&format!("{leases}/{name}"))).map(drop);
        CLIENTS[..2].iter().try_for_each(wait)
    }

    pub(crate) fn kill_and_start_api_server(&mut self) -> Result<(), String> {
        let server = &mut self.running[0];
        server.process.signal_kill();
        server.process.wait(Duration::from_secs(60));
        server.start_again()
    }

    /// Restarts the programs that have ended, and returns their number. The controller manager and the
    /// scheduler end when they lose their election. The end of any other program invalidates the run.
    pub(crate) fn restart_ended(&mut self) -> Result<u64, String> {
        let mut ended = 0;
        for (nth, program) in self.running.iter_mut().enumerate() {
            let Some(status) = program.process.ended() else { continue };
            if !(1..=2).contains(&nth) {
                return Err(format!("a program has ended ({status}): {}", program.log.display()));
            }
            program.start_again()?;
            ended += 1;
        }
        Ok(ended)
    }
}

impl Program {
    fn start(mut command: Command, log: PathBuf) -> Result<Program, String> {
        let process = Process::spawn(&mut command, &log).map_err(at(&log))?;
        Ok(Program { command, log, process })
    }

    fn start_again(&mut self) -> Result<(), String> {
        self.process = Process::spawn(&mut self.command, &self.log).map_err(at(&self.log))?;
        Ok(())
    }
}

/// Writes the users, and a configuration for each of them. Returns the administrator's token.
fn write_files(folder: &Path, certificates: &Path, port: u16) -> Result<String, String> {
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).map_err(at(folder));
    let random = Path::new("/proc/sys/kernel/random/uuid");
    let (mut users, mut token) = (String::new(), String::new());
    for name in CLIENTS.into_iter().chain(["admin"]) {
        fs::read_to_string(random).map_err(at(random))?.trim().clone_into(&mut token);
        // kwok acts for all nodes at once, so it needs a large share of the API server's capacity.
        let group = if name.starts_with("kube-") { "controllers" } else { "system:masters" };
        users.extend([&token, ",system:", name, ",", name, ",", group, "\n"]);
        let server = format!("https://127.0.0.1:{port}");
        let cluster =
            json!({"server": server, "certificate-authority": certificates.join("ca.crt")});
        let configuration = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "compare", "cluster": cluster}],
            "users": [{"name": name, "user": {"token": token}}],
            "contexts": [{"name": name, "context": {"cluster": "compare", "user": name}}],
            "current-context": name,
        });
        write(&format!("{name}.json"), &configuration.to_string())?;
    }
    write("tokens.csv", &users)?;
    write("scheduler.yaml", SCHEDULER)?;
    write("kubelets.yaml", include_str!("kubelets.yaml")).map(|()| token)
}
