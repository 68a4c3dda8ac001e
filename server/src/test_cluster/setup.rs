//! Starts the cluster of one run, with the certificates, the snapshot and the users that were asked for.
//!
//! Law: all of that is in place before the command starts, and meets no fault.
//!
//! Worked example: with `--tls --user app`, the command gets a certificate for `app`, and
//! root gets a random password.

use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use holdfast_client::client::Failure;
use holdfast_client::method as pb;
use holdfast_core::api::rejection::Rejection;
use holdfast_core::store::Fault;
use holdfast_net::proto::authpb::{Permission, permission};
use holdfast_server::{Client, Cluster, Config, Error, Tls};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use tempfile::TempDir;

use super::arguments::Arguments;

/// The variables with the endpoints. `etcdctl` and `holdfast ctl` read the second one.
pub(super) const ENDPOINTS: [&str; 2] = ["ETCD_ENDPOINTS", "ETCDCTL_ENDPOINTS"];

/// The variables and the names of the files for TLS.
const FILES: [(&str, &str); 3] =
    [("ETCDCTL_CACERT", "ca.crt"), ("ETCDCTL_CERT", "own.crt"), ("ETCDCTL_KEY", "own.key")];

pub(super) struct Setup {
    pub cluster: Cluster,
    /// A client that no fault hits. It is root's if there are users.
    pub operator: Client,
    /// What the command needs to reach the cluster.
    pub variables: Vec<(&'static str, OsString)>,
    _certificates: Option<TempDir>,
}

pub(super) async fn start(arguments: &Arguments) -> Result<Setup, Error> {
    // With etcd's timing, a busy machine causes no elections, and short leases last as in production.
    let config = Config::temporary().heartbeat_interval(Duration::from_millis(100));
    let (mut config, mut variables) = (config.election_timeout(Duration::from_secs(1)), Vec::new());
    // With authentication, the JSON gateway refuses a certificate that has a common name.
    let named = arguments.users.iter().find(|(_, password)| password.is_none());
    let name = named.map(|(name, _)| &name[..]).or(arguments.users.is_empty().then_some("root"));
    let certificates = arguments.has_tls.then(|| certify(name)).transpose().map_err(|error| {
        Fault::new(
            "cannot make certificates",
            std::env::temp_dir().display().to_string(),
            error.to_string(),
        )
    })?;
    if let Some(folder) = &certificates {
        let [authority, certificate, key] = FILES.map(|(_, file)| folder.path().join(file));
        config = config.client_tls(Tls::new(certificate, key).trust(authority));
        variables.extend(FILES.map(|(name, file)| (name, folder.path().join(file).into())));
    }
    let fill = |data_dir: &Path, index, members: &[(String, SocketAddr)]| match &arguments.snapshot
    {
        Some(file) => Ok(restore(file, data_dir, index, members)?),
        None => Ok(()),
    };
    let cluster = Cluster::start_prepared(3, config, arguments.has_tls, fill).await?;
    variables.splice(..0, ENDPOINTS.map(|name| (name, cluster.client_urls().join(",").into())));
    let operator = add_users(cluster.direct_client(), &arguments.users).await?;
    Ok(Setup { cluster, operator, variables, _certificates: certificates })
}

/// Writes an authority, and one certificate for the members and the command.
fn certify(name: Option<&str>) -> Result<TempDir, Box<dyn std::error::Error>> {
    let (mut authority, authority_key) = (CertificateParams::default(), KeyPair::generate()?);
    authority.distinguished_name.push(DnType::CommonName, "holdfast test-cluster");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let trusted = authority.self_signed(&authority_key)?;
    let mut own = CertificateParams::new(["127.0.0.1", "localhost"].map(String::from))?;
    own.distinguished_name = DistinguishedName::new();
    own.distinguished_name.push(DnType::OrganizationName, "holdfast test-cluster");
    name.inspect(|name| own.distinguished_name.push(DnType::CommonName, *name));
    own.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    // Python demands this extension.
    own.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    let signed = own.signed_by(&key, &Issuer::new(authority, authority_key))?;
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let folder = tempfile::Builder::new().prefix("holdfast-").permissions(private).tempdir()?;
    for ((_, file), text) in
        FILES.into_iter().zip([trusted.pem(), signed.pem(), key.serialize_pem()])
    {
        std::fs::write(folder.path().join(file), text)?;
    }
    Ok(folder)
}

/// Runs `util snapshot restore` as a process, because it prints to the command's standard output.
fn restore(
    file: &Path,
    data_dir: &Path,
    index: usize,
    members: &[(String, SocketAddr)],
) -> Result<(), Fault> {
    let failed =
        |why: String| Fault::new("cannot restore --snapshot", file.display().to_string(), why);
    let all =
        Vec::from_iter(members.iter().map(|(name, address)| format!("{name}=http://{address}")));
    let (name, address) = &members[index];
    let mut command = Command::new("/proc/self/exe");
    command.args(["util", "snapshot", "restore", "--bump-revision=0", "--name", name]);
    command.arg(format!("--initial-cluster={}", all.join(",")));
    command.arg(format!("--initial-advertise-peer-urls=http://{address}"));
    command.arg("--data-dir").arg(data_dir).arg("--").arg(file).stdin(Stdio::null());
    let output = command.output().map_err(|error| failed(error.to_string()))?;
    let why = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(()) } else { Err(failed(why.trim().replace("Error: ", ""))) }
}

/// Turns authentication on if there are users. Returns a client with all permissions.
async fn add_users(client: Client, users: &[(String, Option<String>)]) -> Result<Client, Fault> {
    if users.is_empty() {
        return Ok(client);
    }
    let random = format!("{:x}", RandomState::new().hash_one(()));
    let given = users.iter().rfind(|(name, _)| name == "root");
    let root = given.and_then(|(_, password)| password.as_ref()).unwrap_or(&random);
    // A snapshot may have authentication already. Otherwise the login is skipped.
    let client = client.with_user("root", root);
    let steps = async {
        for (name, password) in users {
            add_user(&client, name, password.as_ref().unwrap_or(&random)).await?;
        }
        add_user(&client, "root", root).await?;
        client.timed().ask(&pb::AUTH_ENABLE, &pb::AuthEnableRequest {}).await
    };
    steps.await.map_err(|failure| {
        let why = match failure.is_refusal() {
            true => {
                "the password of the snapshot's root is missing or wrong: add --user root:PASSWORD"
            }
            false => failure.status.message(),
        };
        Fault::new("cannot add the users", "--user", why.to_owned())
    })?;
    Ok(client)
}

/// A user of the snapshot gets the new password, and a further role.
async fn add_user(client: &Client, name: &str, password: &str) -> Result<(), Failure> {
    let (name, password) = (name.to_owned(), password.to_owned());
    let user = pb::AuthUserAddRequest {
        name: name.clone(),
        password: password.clone(),
        ..Default::default()
    };
    match client.timed().ask(&pb::USER_ADD, &user).await {
        Err(failure) if failure.is(Rejection::UserAlreadyExists) => {
            let change = pb::AuthUserChangePasswordRequest {
                name: name.clone(),
                password,
                ..Default::default()
            };
            client.timed().ask(&pb::USER_CHANGE_PASSWORD, &change).await?;
        }
        added => drop(added?),
    }
    let role = if name == "root" { "root".to_owned() } else { format!("test-cluster-{name}") };
    if name != "root" {
        // The role may exist already. After any other error, the next call fails.
        drop(
            client.timed().ask(&pb::ROLE_ADD, &pb::AuthRoleAddRequest { name: role.clone() }).await,
        );
        let perm_type = permission::Type::Readwrite.into();
        let perm = Some(Permission { perm_type, key: "\0".into(), range_end: "\0".into() });
        let grant = pb::AuthRoleGrantPermissionRequest { name: role.clone(), perm };
        client.timed().ask(&pb::ROLE_GRANT_PERMISSION, &grant).await?;
    }
    let grant = pb::AuthUserGrantRoleRequest { user: name, role };
    client.timed().ask(&pb::USER_GRANT_ROLE, &grant).await.map(drop)
}
