//! Tells a member's files from those that other programs have put into its folders.
//!
//! Law: among the files of a directory listing, only those with one of these names are opened or
//! removed. FORMAT.md describes each name.
//!
//! Worked example: a start removes `wal/000000000000002a.new`, and leaves `wal/notes.new` alone.

use super::FileName;

impl FileName {
    /// Whether this is one of the names that a member gives to its files.
    pub fn is_own(&self) -> bool {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let is_number = |text: &str| text.len() == 16 && text.bytes().all(is_digit);
        let kind = self.name().split_once('.').filter(|(number, _)| is_number(number));
        let name = kind.map_or(self.name(), |(_, kind)| kind);
        let names: &[&str] = match (self.folder(), kind.is_some()) {
            ("wal", true) => &["seg", "new"],
            ("wal", false) => &["end", "reserve", "data-dir", "data-inode", "log-id"],
            ("data", true) => &["manifest", "values", "pages", "changes", "discarded"],
            ("data", false) => {
                &["superblock", "peers", "old-copy", "lost-entries", "lost-tail", "new-log"]
            }
            _ => &[],
        };
        names.contains(&name.strip_suffix(".new").unwrap_or(name))
    }

    /// Whether this is a temporary name, which a member's file has until it is complete.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.is_own() && self.name().ends_with(".new")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_own(path: &str) -> bool {
        FileName(path.into()).is_own()
    }

    #[test]
    fn every_file_name_of_the_format_is_recognised_as_own() {
        let listing =
            include_str!("../../FORMAT.md").split("```").nth(1).expect("the list of files");
        let listing = listing.replace("snap/db/", "data/");
        let paths = listing.lines().filter_map(|line| line.split_whitespace().next());
        let is_file = |path: &&str| {
            let (folder, name) = path.split_once('/').unwrap_or_default();
            ["wal", "data"].contains(&folder) && !name.contains('/')
        };
        let paths: Vec<&str> = paths.filter(is_file).collect();
        assert!(paths.len() > 15, "{paths:?}");
        for path in paths {
            let number = "000000000000002a";
            let path = path.replace("<number>", number).replace("<id>", number);
            assert!(is_own(&path.replace("<kind>", "pages")), "{path}");
        }
    }

    #[test]
    fn similar_names_are_foreign() {
        let numbered = ["wal/000000000000002a.seg.bak", "data/000000000000002a.seg"];
        let others = ["wal/notes.new", "wal/new", "wal/1.seg", "data/a.discarded", "data/end"];
        assert_eq!(numbered.into_iter().chain(others).find(|path| is_own(path)), None);
    }
}
