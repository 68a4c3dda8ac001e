//! Turns a test run into one HTML page.
//!
//! The caller fills a [`Page`] with plain data. This crate judges nothing and knows no other crate
//! of the workspace, so the simulator and the tests of real processes can both use it.
//!
//! Laws:
//! 1. The HTML page is one file. It has no script and loads nothing.
//! 2. Every text of the caller is escaped, whatever bytes it has (`text.rs`).
//! 3. The size of the HTML page is bounded. It says what it leaves out.
//!
//! Worked example: a run with a stale read has one [`Finding`] with two operations, the write and the
//! later read that misses it. The HTML page begins with these two, as a table and as a timeline.

mod axis;
mod document;
mod lanes;
mod latency;
mod page;
mod text;

pub use page::{Fault, Finding, Member, Operation, Outcome, Page, Role, RoleSpan};

impl Page {
    pub fn html(&self) -> String {
        document::document(self)
    }

    /// Writes the HTML page to a file, and creates the file's folder if it is missing.
    pub fn write(&self, path: &std::path::Path) -> std::io::Result<()> {
        let folder = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        folder.and_then(|()| std::fs::write(path, self.html())).map_err(|cause| {
            std::io::Error::new(cause.kind(), format!("cannot write {}: {cause}", path.display()))
        })
    }
}
