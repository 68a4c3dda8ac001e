//! What `pod scale` does as a hook of the chart. Argo CD renders the chart without a look at the cluster, so
//! the hook itself compares the applied release with the wanted one.
//!
//! | variable | content |
//! |---|---|
//! | `HOLDFAST_HOOK` | `prepare` and `gate` run before the objects change, and `check` afterwards |
//! | `APPLIED_*` | the entries of the members' ConfigMap, if it exists |
//! | `WANTED_*` | the entries that it is to get |
//!
//! These are variables instead of flags, because an upgrade of the chart may keep an older image.
//!
//! Law: only the hook `prepare` adds or removes members. A new `prepare` replaces that of an interrupted
//! command. The other hooks of the interrupted command may still run, with an outdated goal.
//!
//! Worked example: a first installation has failed, and no member answers. `prepare` lets an upgrade with
//! the same members pass.

const ADDS_POLICY: &str = "this upgrade would add a NetworkPolicy, which shuts out all clients beyond this \
                           namespace: list them in networkPolicy.clients and set networkPolicy.enabled=true, \
                           or set networkPolicy.enabled=false to stay open to all pods";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hook {
    Prepare,
    Gate,
    Check,
}

/// The state of the Helm release, as a hook knows it before it asks a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Release {
    /// No object of the release exists.
    Absent,
    /// No hook has seen the release's cluster yet.
    Installing,
    /// The objects are the wanted ones, so each wanted member has a pod.
    Unchanged,
    Changing,
}

impl Hook {
    pub(super) fn current() -> Option<Hook> {
        match &*variable("HOLDFAST_HOOK")? {
            "prepare" => Some(Hook::Prepare),
            "gate" => Some(Hook::Gate),
            _ => Some(Hook::Check),
        }
    }
}

impl Release {
    /// # Errors
    /// The change cannot work.
    pub(super) fn current() -> Result<Release, String> {
        if let Some((applied, wanted)) = change_of("FIXED_VALUES") {
            return Err(format!(
                "these values cannot change from `{applied}` to `{wanted}`: restore into a new release, or \
                 enlarge the claims by hand"
            ));
        }
        // Charts up to 0.1.1 were open by default, and have no such entry.
        if variable("WANTED_NETWORK_POLICY").as_deref() == Some("default")
            && !matches!(variable("APPLIED_NETWORK_POLICY").as_deref(), Some("default" | "true"))
            && variable("APPLIED_ETCD_INITIAL_CLUSTER").is_some()
        {
            return Err(ADDS_POLICY.into());
        }
        Ok(match variable("APPLIED_INSTALLING").as_deref() {
            _ if variable("APPLIED_ETCD_INITIAL_CLUSTER").is_none() => Release::Absent,
            Some("true") => Release::Installing,
            _ if variable("APPLIED_RENDERING") == variable("WANTED_RENDERING") => {
                Release::Unchanged
            }
            _ => Release::Changing,
        })
    }
}

/// The result of a hook that finds no cluster during an installation. It refuses a changed member
/// list, because pods with different lists could found two clusters.
pub(crate) fn without_cluster() -> Result<String, String> {
    match change_of("ETCD_INITIAL_CLUSTER") {
        None => Ok("no cluster runs yet\n".into()),
        Some(_) => {
            Err("replicas cannot change before the cluster runs: keep the value, or uninstall and delete the Jobs"
                .into())
        }
    }
}

fn change_of(entry: &str) -> Option<(String, String)> {
    let both = variable(&format!("APPLIED_{entry}")).zip(variable(&format!("WANTED_{entry}")));
    both.filter(|(applied, wanted)| applied != wanted)
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}
