//! Makes a copy of the workspace, plants the bugs of the patches in it, and saves changed patches.
//!
//! Laws:
//!  1. The workspace's own files are never written, except for the patches.
//!  2. A file of the copy is written only if its content changes. So cargo builds only what has
//!     changed.
//!  3. A hunk that does not fit its file is an error. All others are applied all the same, so that
//!     the rest can be added by hand.
//!  4. Changes that were made in the copy and not saved are never overwritten.
//!
//! Worked example: a function has moved within `core/src/api/alarm.rs`. Its hunk is applied at the
//! new place. If the patched line itself has changed, the error names the hunk.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use diffy::patch_set::{ParseOptions, PatchSet};
use diffy::{DiffOptions, Line, Patch};

/// The number of context lines on each side of a hunk.
const CONTEXT: usize = 1;

pub(crate) struct Copy {
    pub workspace: PathBuf,
    pub copy: PathBuf,
    /// The sources that the copy was made of.
    pub originals: PathBuf,
    /// The folder of the patches, one for each crate.
    pub patches: PathBuf,
}

impl Copy {
    /// Makes the copy, or brings it up to date.
    pub(crate) fn update(&self) -> Result<(), String> {
        if let Some(file) = self.edited()? {
            let (file, copy) = (file.display(), self.copy.display());
            return Err(format!(
                "{file} has changes that are not saved. Type `cargo run -p holdfast-planted -- \
                 save`, or delete {copy} to drop them."
            ));
        }
        let patches = self.read_patches()?;
        let mut planted = BTreeSet::new();
        let mut misfits = Vec::new();
        let sources = files(&self.workspace).map_err(at(&self.workspace))?;
        for file in &sources {
            let original = fs::read(self.workspace.join(file)).map_err(at(file))?;
            write(&self.originals.join(file), &original).map_err(at(file))?;
            let Some(patch) = patches.iter().find(|patch| is_for(patch, file)) else {
                write(&self.copy.join(file), &original).map_err(at(file))?;
                continue;
            };
            let text = String::from_utf8_lossy(&original);
            let (text, unfit) = plant(&text, patch);
            misfits.extend(
                unfit.into_iter().map(|line| format!("{}, near line {line}", file.display())),
            );
            write(&self.copy.join(file), text.as_bytes()).map_err(at(file))?;
            planted.insert(file);
        }
        self.remove_others(&sources)?;
        self.mark_saved()?;
        let lost = patches.iter().filter(|patch| !planted.iter().any(|file| is_for(patch, file)));
        misfits.extend(lost.map(|patch| format!("{}: no such file", name(patch))));
        match misfits.is_empty() {
            true => Ok(()),
            false => Err(format!(
                "These planted bugs do not fit the source any more:\n  {}\n\
                 sim/planted/bugs has their code. Add all of it in {}, then type `cargo run -p \
                 holdfast-planted -- save`. What is missing there is then gone from sim/planted/bugs.",
                misfits.join("\n  "),
                self.copy.display()
            )),
        }
    }

    /// Writes the changes that were made in the copy to the patches.
    pub(crate) fn save(&self) -> Result<(), String> {
        let sources = files(&self.copy).map_err(at(&self.copy))?;
        let mut texts: Vec<(String, String)> = Vec::new();
        for file in sources.iter().filter(|file| file.extension().is_some_and(|end| end == "rs")) {
            let original = fs::read_to_string(self.originals.join(file)).map_err(at(file))?;
            let planted = fs::read_to_string(self.copy.join(file)).map_err(at(file))?;
            if original == planted {
                continue;
            }
            let name = file.to_string_lossy().into_owned();
            let mut options = DiffOptions::new();
            options.set_context_len(CONTEXT);
            options.set_original_filename(name.clone()).set_modified_filename(name.clone());
            let patch = options.create_patch(&original, &planted).to_string();
            let package = name.split('/').next().unwrap_or_default().to_owned();
            match texts.last_mut().filter(|(last, _)| *last == package) {
                Some((_, text)) => text.push_str(&patch),
                None => texts.push((package, patch)),
            }
        }
        if texts.is_empty() {
            return Err(format!("{} has no planted bugs", self.copy.display()));
        }
        fs::remove_dir_all(&self.patches).map_err(at(&self.patches))?;
        for (package, text) in texts {
            let path = self.patches.join(format!("{package}.patch"));
            write(&path, text.as_bytes()).map_err(at(&path))?;
        }
        self.mark_saved()
    }

    /// The file whose modification time says when the copy last matched the patches.
    fn marker(&self) -> PathBuf {
        self.originals.join("saved")
    }

    fn mark_saved(&self) -> Result<(), String> {
        fs::write(self.marker(), "").map_err(at(&self.marker()))
    }

    /// Finds a file of the copy that was edited since the copy last matched the patches.
    fn edited(&self) -> Result<Option<PathBuf>, String> {
        let time = |path: &Path| fs::metadata(path).and_then(|file| file.modified());
        let Ok(saved) = time(&self.marker()) else { return Ok(None) };
        let mut files = files(&self.copy).map_err(at(&self.copy))?.into_iter();
        Ok(files.find(|file| time(&self.copy.join(file)).is_ok_and(|changed| changed > saved)))
    }

    fn read_patches(&self) -> Result<Vec<Patch<'static, str>>, String> {
        let mut patches = Vec::new();
        for entry in fs::read_dir(&self.patches).map_err(at(&self.patches))? {
            let path = entry.map_err(at(&self.patches))?.path();
            let text = fs::read_to_string(&path).map_err(at(&path))?;
            let hunks = text.lines().filter(|line| line.starts_with("@@ ")).count();
            let before = patches.len();
            // The text is leaked, because the patches borrow from it and the program ends soon.
            for file in PatchSet::parse(text.leak(), ParseOptions::unidiff()) {
                let file = file.map_err(|error| format!("{}: {error}", path.display()))?;
                patches.extend(file.patch().as_text().cloned());
            }
            // The parser silently skips unknown lines, such as merge conflict markers. So the hunks
            // are counted.
            let read: usize = patches[before..].iter().map(|patch| patch.hunks().len()).sum();
            if read != hunks {
                return Err(format!("{}: {read} of {hunks} hunks can be read", path.display()));
            }
        }
        Ok(patches)
    }

    /// Removes files that the workspace does not have any more.
    fn remove_others(&self, sources: &[PathBuf]) -> Result<(), String> {
        let sources: BTreeSet<&PathBuf> = sources.iter().collect();
        for file in files(&self.copy).map_err(at(&self.copy))? {
            if !sources.contains(&file) {
                fs::remove_file(self.copy.join(&file)).map_err(at(&file))?;
            }
        }
        Ok(())
    }
}

fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// The file that a patch changes, from the root of the workspace.
fn name<'a>(patch: &'a Patch<'_, str>) -> &'a str {
    patch.original().unwrap_or_default()
}

fn is_for(patch: &Patch<'_, str>, file: &Path) -> bool {
    Path::new(name(patch)) == file
}

/// Applies each hunk at the matching place nearest to its line number plus the previous hunk's
/// offset. Returns the patched text, and the line numbers of the hunks that match nowhere.
fn plant(original: &str, patch: &Patch<'_, str>) -> (String, Vec<usize>) {
    let mut lines: Vec<&str> = original.split_inclusive('\n').collect();
    let (mut unfit, mut moved) = (Vec::new(), 0);
    for hunk in patch.hunks() {
        let pick = |keep: fn(&Line<'_, str>) -> bool| {
            let texts = hunk.lines().iter().filter(move |line| keep(line));
            texts.map(|line| match line {
                Line::Context(text) | Line::Delete(text) | Line::Insert(text) => *text,
            })
        };
        let before: Vec<&str> = pick(|line| !matches!(line, Line::Insert(_))).collect();
        let line = hunk.new_range().start().saturating_sub(1);
        let near = line.saturating_add_signed(moved);
        let places = 0..=lines.len().saturating_sub(before.len());
        let fitting = places.filter(|place| lines[*place..].starts_with(&before));
        match fitting.min_by_key(|place| place.abs_diff(near)) {
            Some(place) => {
                let after = pick(|line| !matches!(line, Line::Delete(_)));
                lines.splice(place..place + before.len(), after);
                moved = place.cast_signed() - line.cast_signed();
            }
            None => unfit.push(hunk.old_range().start()),
        }
    }
    (lines.concat(), unfit)
}

/// Writes a file if its content differs.
fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|old| old == content) {
        return Ok(());
    }
    fs::create_dir_all(path.parent().expect("a file lies in a folder"))?;
    fs::write(path, content)
}

/// The files that cargo needs, relative to `root`: those in `root`, and all in package folders.
fn files(root: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut found, mut folders) = (Vec::new(), vec![root.to_owned()]);
    while let Some(folder) = folders.pop() {
        let entries = match fs::read_dir(&folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let (path, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
            let is_package = folder != root || path.join("Cargo.toml").is_file();
            let is_made = ["target", "corpus", "artifacts", "found", "node_modules"]
                .iter()
                .any(|name| path.ends_with(name));
            if kind.is_dir() && is_package && !is_made {
                folders.push(path);
            } else if kind.is_file() {
                found.push(path.strip_prefix(root).expect("it lies below the root").to_owned());
            }
        }
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_hunk_is_applied_and_one_that_does_not_fit_is_reported() {
        let (old, new) = ("a\nb\nc\nd\ne\nf\ng\nh\ni\n", "a\nb\nc\nX\nd\ne\nf\ng\nY\ni\n");
        let mut options = DiffOptions::new();
        let patch = options.set_context_len(1).create_patch(old, new);
        assert_eq!(plant(old, &patch), (new.to_owned(), Vec::new()));
        let moved = format!("new\nlines\n{old}");
        assert_eq!(plant(&moved, &patch), (format!("new\nlines\n{new}"), Vec::new()));
        let changed = old.replace('h', "other");
        assert_eq!(plant(&changed, &patch), (changed.replace("d\n", "X\nd\n"), vec![7]));
    }
}
