//! Earlier paths of public items, so that programs that use these paths keep compiling.
//!
//! Each re-export is hidden by itself. rustdoc would list modules of other crates although the glob
//! import of this file is hidden.

#![allow(missing_docs, reason = "each item has its documentation at its present path")]

#[cfg(feature = "program")]
#[doc(hidden)]
pub use holdfast_cli::{dispatch as program, etcdutl as util};
#[doc(hidden)]
pub use holdfast_host::http::{json_gateway as gateway, member_pages as probe};
#[doc(hidden)]
pub use holdfast_host::start::{join, supervisor as process, takeover};
#[doc(hidden)]
pub use holdfast_host::{datadir, disk_backend as disk_driver, edge_threads};
#[doc(hidden)]
pub use holdfast_member::driver::recovery as boot;
#[doc(hidden)]
pub use holdfast_member::services::multi_step;
#[doc(hidden)]
pub use holdfast_member::telemetry::{observer, slow_log as slow};
#[doc(hidden)]
pub use holdfast_member::{
    auth, backup, driver, driver_loop as worker, edge, further_edge as edge_worker, peers, router,
    services as session,
};
#[doc(hidden)]
pub use holdfast_net::runtime::{self, socket, tokio_runtime};
#[doc(hidden)]
pub use holdfast_tls as tls;

pub mod archive {
    #[cfg(feature = "archive")]
    pub use holdfast_host::archive::{keys, location as place, uploader as courier};
    pub use holdfast_member::archive::*;
}

pub mod config {
    pub use holdfast_host::config::*;
    pub use holdfast_member::telemetry::spans::RATE_MAX;
    pub use holdfast_net::runtime::address::{address_of, is_secure, place_of, preferred_address};
}

#[cfg(feature = "program")]
pub mod ctl {
    pub use holdfast_cli::ctl::commands::{
        auth, check, cluster, compare, lease, lock, maintenance, member, mirror, txn, watch,
    };
    pub use holdfast_cli::ctl::{command_line as command, lock_queue as place, *};
    pub use holdfast_client::exit::{Exit, unrecognized};
    pub use holdfast_client::{keeper, link, method, secure, target, watches};
    pub use holdfast_host::go_notation as go;

    pub mod client {
        pub use holdfast_cli::ctl::client::Client;
        pub use holdfast_client::client::*;
    }

    pub mod kv {
        pub use holdfast_cli::ctl::commands::kv::*;
        pub use holdfast_client::prefix_end;
    }

    pub mod settings {
        pub use holdfast_cli::ctl::settings::*;
        pub use holdfast_client::options::Caller;
    }
}

pub mod discovery {
    #[cfg(feature = "program")]
    pub use holdfast_cli::ctl::from_flags as caller;
    pub use holdfast_host::discovery::*;
}

pub mod http {
    pub use holdfast_host::config::{Access, Allowed};
    pub use holdfast_host::http::*;
}

pub mod identity {
    pub use holdfast_host::config::ids::{initial_members, of};
    pub use holdfast_member::identity::*;
}

pub mod launch {
    pub use holdfast_host::http::client_ports::log_serving;
    pub use holdfast_host::start::*;
}

pub mod logging {
    pub use holdfast_host::logging::*;
    pub use holdfast_member::telemetry::notation::took;
}

pub mod member {
    pub use holdfast_member::config::MemberConfig;
    pub use holdfast_member::member::*;
    pub use holdfast_member::reception::{Accepted, Gate, Spread};
}

pub mod metrics {
    pub use holdfast_host::metrics::*;
    pub use holdfast_member::telemetry::prefix_usage::PrefixUsage;
}

#[cfg(feature = "program")]
pub mod proxy {
    pub use holdfast_cli::proxy::{tcp as gateway, *};
}

pub mod restore {
    pub use holdfast_host::datadir::etcd_dir;
    pub use holdfast_host::restore::{Source as From, *};
    pub use holdfast_member::restore::replay::Logs;
    pub use holdfast_member::restore::{NewState as Target, replay as past, *};

    pub mod site {
        pub use holdfast_member::restore::applier::Applier as Site;
    }
}

pub mod spans {
    pub use holdfast_host::traces::exporter::Exporter;
    pub use holdfast_host::traces::otlp;
    pub use holdfast_member::telemetry::spans::*;

    pub mod exporter {
        pub use holdfast_host::traces::exporter::*;
        pub use holdfast_member::telemetry::spans::{Sink, WAITING_MAX};
    }
}

pub mod web {
    pub use holdfast_host::http::client_ports::{ClientHttp as Web, *};
}
