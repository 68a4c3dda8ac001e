//! Earlier paths of public items, so that programs that use these paths keep compiling.
//!
//! Each re-export is hidden by itself. rustdoc would list modules of other crates although the glob
//! import of this file is hidden.

#[doc(hidden)]
pub use holdfast_pages::{metrics, traces};
#[doc(hidden)]
pub use holdfast_recovery::{datadir, restore};
#[doc(hidden)]
pub use holdfast_settings::go_notation;

#[cfg(feature = "archive")]
pub mod archive {
    pub use holdfast_recovery::archive::*;

    pub mod location {
        pub use holdfast_recovery::archive::location::*;
        pub use holdfast_settings::archive_url::{Kind, kind};
    }

    pub mod uploader {
        pub use holdfast_recovery::archive::uploader::{Uploader as ArchiveThread, *};
    }
}

pub mod config {
    pub use holdfast_http::access::{Access, Allowed};
    pub use holdfast_settings::config::*;
}

pub mod disk_backend {
    pub use holdfast_settings::disk_backend::DiskBackend as DiskDriver;
}

pub mod http {
    pub use holdfast_http::body::Body;
    pub use holdfast_pages::http::*;
}

pub mod logging {
    pub use holdfast_pages::logging::*;
    pub use holdfast_settings::log_options::*;
}
