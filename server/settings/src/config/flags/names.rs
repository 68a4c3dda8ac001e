//! Finds a flag by its name, its variable, or a misspelling.

use super::{FLAGS, Flag, Support};

/// Holdfast's own flags also have the prefix `experimental-`. Unlike etcd's old names, these are
/// checked like the plain ones, because an ignored value such as a retention may lose data.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    let named = |name: &str| FLAGS.iter().find(|flag| flag.name == name);
    named(name).or_else(|| named(name.strip_prefix("experimental-")?).filter(|flag| flag.is_own))
}

/// The flag that a variable sets.
pub(crate) fn set_by(variable: &str) -> Option<&'static Flag> {
    find(&of_variable(variable)?)
}

/// The variable of a flag: `data-dir` has `ETCD_DATA_DIR`.
pub(crate) fn variable(flag: &str) -> String {
    format!("ETCD_{}", flag.to_uppercase().replace('-', "_"))
}

/// The name in a variable: `ETCD_DATA_DIR` has `data-dir`.
pub(crate) fn of_variable(variable: &str) -> Option<String> {
    let name = variable.strip_prefix("ETCD_")?;
    let is_one = !name.bytes().any(|byte| byte.is_ascii_lowercase());
    is_one.then(|| name.to_ascii_lowercase().replace('_', "-"))
}

pub(crate) fn nearest_flag(name: &str) -> Option<&'static str> {
    let names = FLAGS.iter().filter(|flag| flag.standing != Support::Ignored).map(|flag| flag.name);
    nearest(name, names.clone()).or_else(|| nearest(name.strip_prefix("experimental-")?, names))
}

/// The most similar name. At most a third of its letters may differ, and at most three.
pub fn nearest(name: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    // A long text is no misspelt name, and comparing it would take long.
    let name = Some(name).filter(|name| name.len() < 100)?.to_ascii_lowercase();
    let distances = names.map(|known| (strsim::osa_distance(&name, known), known));
    let (distance, known) = distances.min()?;
    (distance <= (name.chars().count() / 3).min(3)).then_some(known)
}
