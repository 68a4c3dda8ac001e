//! Turns on the feature `test-aids` for other projects that take the default features, because its
//! items are released.
//!
//! The feature cannot be listed under `default`: `cargo run` takes the default features of all crates
//! in this workspace, and the server must not have it. `holdfast-archive` and `holdfast-net` use this
//! script, too.

pub(crate) fn main() {
    let is_set = |variable| std::env::var_os(variable).is_some();
    println!("cargo::rerun-if-env-changed=HOLDFAST_CHECKOUT");
    if is_set("CARGO_FEATURE_DEFAULT") && !is_set("HOLDFAST_CHECKOUT") {
        println!("cargo::rustc-cfg=feature=\"test-aids\"");
    }
}
