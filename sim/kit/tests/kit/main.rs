//! The tests of the kit. `examples` has five classic bugs of etcd's clients, each with its mended
//! version.

mod examples {
    mod increment;
    mod leader;
    mod lock;
    mod renewal;
    mod retry;
    mod watch;
}
mod ordered_faults;
mod reports;
