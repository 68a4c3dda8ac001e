//! Tests that Holdfast accepts the flags, variables and files with which other programs start etcd.

use crate::config::*;

/// How a program starts etcd: flags, variables, and the file of `--config-file`.
struct Start {
    by: &'static str,
    args: &'static [&'static str],
    more: &'static [&'static str],
    env: &'static [(&'static str, &'static str)],
    file: &'static str,
    warnings: usize,
}

const PLAIN: Start = Start { by: "", args: &[], more: &[], env: &[], file: "", warnings: 0 };

/// The flags that all versions of kubeadm write into their manifest.
pub(in crate::config) const KUBEADM: &[&str] = &[
    "--advertise-client-urls=https://10.0.0.1:2379",
    "--cert-file=/pki/server.crt",
    "--client-cert-auth=true",
    "--data-dir=/var/lib/etcd",
    "--initial-advertise-peer-urls=https://10.0.0.1:2380",
    "--initial-cluster=m1=https://10.0.0.1:2380",
    "--key-file=/pki/server.key",
    "--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379",
    "--listen-metrics-urls=http://127.0.0.1:2381",
    "--listen-peer-urls=https://10.0.0.1:2380",
    "--name=m1",
    "--peer-cert-file=/pki/peer.crt",
    "--peer-client-cert-auth=true",
    "--peer-key-file=/pki/peer.key",
    "--peer-trusted-ca-file=/pki/ca.crt",
    "--snapshot-count=10000",
    "--trusted-ca-file=/pki/ca.crt",
];

const STARTS: &[Start] = &[
    Start {
        by: "kubeadm 1.34",
        args: KUBEADM,
        more: &["--feature-gates=InitialCorruptCheck=true", "--watch-progress-notify-interval=5s"],
        warnings: 0,
        ..PLAIN
    },
    Start {
        by: "kubeadm 1.33 and older",
        args: KUBEADM,
        more: &[
            "--experimental-initial-corrupt-check=true",
            "--experimental-watch-progress-notify-interval=5s",
        ],
        warnings: 1,
        ..PLAIN
    },
    Start {
        by: "k3s and RKE2",
        args: &["--config-file=/var/lib/rancher/rke2/server/db/etcd/config"],
        env: &[("ETCD_UNSUPPORTED_ARCH", "")],
        file: "advertise-client-urls: https://10.0.0.1:2379
client-transport-security:
  cert-file: /tls/server-client.crt
  client-cert-auth: true
  key-file: /tls/server-client.key
  trusted-ca-file: /tls/server-ca.crt
data-dir: /var/lib/rancher/rke2/server/db/etcd
election-timeout: 5000
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
heartbeat-interval: 500
initial-advertise-peer-urls: https://10.0.0.1:2380
initial-cluster: m1-1a2b3c4d=https://10.0.0.1:2380
initial-cluster-state: new
listen-client-http-urls: https://127.0.0.1:2382
listen-client-urls: https://127.0.0.1:2379,https://10.0.0.1:2379
listen-metrics-urls: http://127.0.0.1:2381
listen-peer-urls: https://127.0.0.1:2380,https://10.0.0.1:2380
log-outputs:
- stderr
logger: zap
name: m1-1a2b3c4d
peer-transport-security:
  cert-file: /tls/peer-server-client.crt
  client-cert-auth: true
  key-file: /tls/peer-server-client.key
  trusted-ca-file: /tls/peer-ca.crt
snapshot-count: 10000
socket-options: {}
",
        warnings: 1,
        ..PLAIN
    },
    Start {
        by: "Talos",
        args: &[
            "--advertise-client-urls=https://10.0.0.1:2379",
            "--auto-compaction-mode=periodic",
            "--auto-compaction-retention=5m",
            "--cert-file=/system/secrets/etcd/server.crt",
            "--client-cert-auth=true",
            "--data-dir=/var/lib/etcd",
            "--experimental-compact-hash-check-enabled=true",
            "--experimental-initial-corrupt-check=true",
            "--experimental-watch-progress-notify-interval=5s",
            "--initial-advertise-peer-urls=https://10.0.0.1:2380",
            "--initial-cluster=cp-1=https://10.0.0.1:2380",
            "--initial-cluster-state=new",
            "--key-file=/system/secrets/etcd/server.key",
            "--listen-client-urls=https://[::]:2379",
            "--listen-peer-urls=https://[::]:2380",
            "--name=cp-1",
            "--peer-cert-file=/system/secrets/etcd/peer.crt",
            "--peer-client-cert-auth=true",
            "--peer-key-file=/system/secrets/etcd/peer.key",
            "--peer-trusted-ca-file=/system/secrets/etcd/ca.crt",
            "--trusted-ca-file=/system/secrets/etcd/ca.crt",
        ],
        env: &[(
            "ETCD_CIPHER_SUITES",
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\
             TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,\
             TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
        )],
        warnings: 1,
        ..PLAIN
    },
    Start {
        by: "the operator of the etcd project",
        args: &[
            "--name=c-0",
            "--listen-peer-urls=http://0.0.0.0:2380",
            "--listen-client-urls=http://0.0.0.0:2379",
            "--initial-advertise-peer-urls=http://c-0.c.default.svc.cluster.local:2380",
            "--advertise-client-urls=http://c-0.c.default.svc.cluster.local:2379",
        ],
        env: &[
            ("ETCD_INITIAL_CLUSTER_STATE", "new"),
            ("ETCD_INITIAL_CLUSTER", "c-0=http://c-0.c.default.svc.cluster.local:2380"),
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
        ],
        warnings: 0,
        ..PLAIN
    },
    Start {
        by: "Gardener's operator, as its wrapper writes the file for one member",
        args: &["--config-file=/etc/etcd.conf.yaml"],
        file: "name: etcd-main-0
data-dir: /var/etcd/data/new.etcd
metrics: basic
snapshot-count: 10000
enable-grpc-gateway: true
quota-backend-bytes: 8589934592
initial-cluster-token: etcd-cluster
initial-cluster-state: new
initial-cluster: etcd-main-0=http://etcd-main-0.etcd-main-peer.ns.svc:2380
auto-compaction-mode: periodic
auto-compaction-retention: 30m
listen-peer-urls: http://0.0.0.0:2380
listen-client-urls: http://0.0.0.0:2379
initial-advertise-peer-urls: http://etcd-main-0.etcd-main-peer.ns.svc:2380
advertise-client-urls: http://etcd-main-0.etcd-main-peer.ns.svc:2379
next-cluster-version-compatible: true
",
        warnings: 1,
        ..PLAIN
    },
    Start {
        by: "Kubespray",
        env: &[
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "https://10.0.0.1:2379"),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "https://10.0.0.1:2380"),
            ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
            ("ETCD_METRICS", "basic"),
            ("ETCD_LISTEN_CLIENT_URLS", "https://10.0.0.1:2379,https://127.0.0.1:2379"),
            ("ETCD_ELECTION_TIMEOUT", "5000"),
            ("ETCD_HEARTBEAT_INTERVAL", "250"),
            ("ETCD_INITIAL_CLUSTER_TOKEN", "k8s_etcd"),
            ("ETCD_LISTEN_PEER_URLS", "https://10.0.0.1:2380"),
            ("ETCD_NAME", "etcd1"),
            ("ETCD_PROXY", "off"),
            ("ETCD_INITIAL_CLUSTER", "etcd1=https://10.0.0.1:2380,etcd2=https://10.0.0.2:2380"),
            ("ETCD_AUTO_COMPACTION_RETENTION", "8"),
            ("ETCD_TRUSTED_CA_FILE", "/ssl/ca.pem"),
            ("ETCD_CERT_FILE", "/ssl/member.pem"),
            ("ETCD_KEY_FILE", "/ssl/member-key.pem"),
            ("ETCD_CLIENT_CERT_AUTH", "true"),
            ("ETCD_PEER_TRUSTED_CA_FILE", "/ssl/ca.pem"),
            ("ETCD_PEER_CERT_FILE", "/ssl/member.pem"),
            ("ETCD_PEER_KEY_FILE", "/ssl/member-key.pem"),
            ("ETCD_PEER_CLIENT_CERT_AUTH", "True"),
        ],
        warnings: 1,
        ..PLAIN
    },
    Start {
        by: "Debian's unit",
        env: &[("ETCD_NAME", "host"), ("ETCD_DATA_DIR", "/var/lib/etcd/default")],
        warnings: 0,
        ..PLAIN
    },
];

fn start(start: &Start) -> Result<Command, ConfigError> {
    super::parse_with_file(&[start.args, start.more].concat(), start.env, start.file)
}

#[test]
fn the_settings_with_which_other_programs_start_etcd_are_accepted() {
    for system in STARTS {
        let config = match start(system) {
            Ok(Command::Run(config)) => config,
            other => panic!("{}: {other:?}", system.by),
        };
        assert_eq!(config.warnings.len(), system.warnings, "{}: {:?}", system.by, config.warnings);
        assert_eq!(config.initial_flaw, None, "{}", system.by);
        assert_eq!(config.check_tls(), Ok(()), "{}", system.by);
    }
}

/// The old names of flags have the effect of the new ones.
#[test]
fn kubernetes_flags_set_the_progress_interval_and_the_corruption_check() {
    for system in &STARTS[..4] {
        let Ok(Command::Run(config)) = start(system) else { panic!("{}", system.by) };
        assert_eq!(config.watch_progress_interval, Duration::from_secs(5), "{}", system.by);
        assert!(config.feature_gates.is_on("InitialCorruptCheck"), "{}", system.by);
    }
}
