//! Changes a configuration file. Its comments, order, owner, mode and ACL stay, and a crash leaves
//! either the old text or the new one.

#![cfg_attr(not(feature = "cluster"), allow(dead_code, reason = "only `cluster` needs it all"))]

mod attributes;

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use rustbalance_types::{bounded_file, no_follow, whole_file};
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

use crate::errors::Context as _;
use crate::limits::CONFIG_FILE_BYTES_MAX;
use crate::service_user::path_owners;

/// A configuration file, with changes that [`ConfigFile::write`] stores.
pub(crate) struct ConfigFile {
    path: PathBuf,
    original: String,
    document: DocumentMut,
}

/// A configuration file that has been replaced. The original has a second name until this is
/// dropped.
#[derive(Debug)]
pub(crate) struct ReplacedFile {
    path: PathBuf,
    original_path: PathBuf,
    /// The text of the new file.
    text: String,
}

impl ConfigFile {
    /// Reads the file. Root takes no file that another user could replace or redirect.
    pub(crate) fn read(path: &Path) -> anyhow::Result<ConfigFile> {
        let path = std::path::absolute(path)?;
        let shown = path.display();
        let unreadable = || format!("cannot read the configuration {shown} (see --config)");
        ensure!(
            !nix::unistd::geteuid().is_root()
                || path_owners(&path).with_context(unreadable)?.is_empty(),
            "another user controls {shown}; give it to root, or run this as that user"
        );
        let original = read_text(&path).with_context(unreadable)?;
        let document = parse(&path, &original)?;
        Ok(ConfigFile { path, original, document })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the text as it was read.
    pub(crate) fn original(&self) -> &str {
        &self.original
    }

    /// Returns the text with the changes.
    pub(crate) fn text(&self) -> String {
        self.document.to_string()
    }

    /// Whether any key has got another value.
    pub(crate) fn has_changes(&self) -> bool {
        self.original.parse::<toml::Table>().ok() != self.text().parse().ok()
    }

    /// Whether the file has a dotted key, such as `cluster.hydra.mode`.
    pub(crate) fn has(&self, key: &str) -> bool {
        key.split('.').try_fold(self.document.as_item(), |item, name| item.get(name)).is_some()
    }

    /// Sets a dotted key.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<toml::Value>) {
        let wrap = |value, name: &str| toml::Table::from_iter([(name.to_owned(), value)]).into();
        if let toml::Value::Table(tables) = key.rsplit('.').fold(value.into(), wrap) {
            self.merge(&tables);
        }
    }

    /// Sets all keys of `tables`. A list of tables, such as `[[service]]`, is replaced as a whole.
    pub(crate) fn merge(&mut self, tables: &toml::Table) {
        merge(self.document.as_table_mut(), tables);
    }

    /// Removes a list of tables, such as `[[service]]`, and returns the comments above it.
    pub(crate) fn remove_tables(&mut self, name: &str) -> String {
        let removed = self.document.remove(name);
        let first = removed.as_ref().and_then(|list| list.as_array_of_tables()?.get(0));
        let comments = first.and_then(|table| table.decor().prefix()?.as_str());
        comments.unwrap_or_default().trim_end().lines().map(|line| format!("{line}\n")).collect()
    }

    /// Adds `text`, which has whole tables and comments, at the end.
    pub(crate) fn append(&mut self, text: &str) -> anyhow::Result<()> {
        let old = self.text();
        let line_end = if old.is_empty() || old.ends_with('\n') { "" } else { "\n" };
        self.document = parse(&self.path, &format!("{old}{line_end}{text}"))
            .context("tables cannot be added; write each service of the file as [[service]]")?;
        Ok(())
    }

    /// Stores the changes.
    pub(crate) fn write(&self) -> anyhow::Result<ReplacedFile> {
        // A link stays a link.
        let path = self.path.canonicalize()?;
        check_unedited(&path, &self.original)?;
        let temporary = path.with_added_extension("rustbalance-new");
        let original_path = path.with_added_extension("rustbalance-old");
        let replaced = ReplacedFile { path, original_path, text: self.text() };
        let ReplacedFile { path, original_path, text } = &replaced;
        let write = || {
            write_like(path, &temporary, text)?;
            // An interrupted command may have left that name. If it stays, the next steps fail.
            let _ = std::fs::remove_file(original_path);
            // Not every file system has hard links.
            std::fs::hard_link(path, original_path)
                .or_else(|_| write_like(path, original_path, &self.original))?;
            std::fs::rename(&temporary, path)?;
            whole_file::sync_name(path)
        };
        let written = write().inspect_err(|_| {
            // The first error is the one to report.
            let _ = std::fs::remove_file(&temporary);
        });
        written.with_context(|| format!("cannot write {}", path.display()))?;
        Ok(replaced)
    }
}

impl ReplacedFile {
    /// Undoes [`ConfigFile::write`]: puts the original file itself back.
    pub(crate) fn restore(self) -> anyhow::Result<()> {
        check_unedited(&self.path, &self.text)?;
        std::fs::rename(&self.original_path, &self.path)
            .and_then(|()| whole_file::sync_name(&self.path))
            .with_context(|| format!("cannot restore {}", self.path.display()))
    }
}

impl Drop for ReplacedFile {
    fn drop(&mut self) {
        // The name is gone after `restore`, and the next write removes one that is left.
        let _ = std::fs::remove_file(&self.original_path);
    }
}

/// Formats `tables` as [`ConfigFile::merge`] writes them.
pub(crate) fn format_tables(tables: &toml::Table) -> String {
    DocumentMut::from(new_table(tables)).to_string()
}

/// Parses the `text` of the file at `path`.
fn parse(path: &Path, text: &str) -> anyhow::Result<DocumentMut> {
    // The error's full text quotes the line, which may hold a password.
    text.parse().map_err(|error: toml_edit::TomlError| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.unwrap_or_default().split('\n').count();
        let reason = error.message().replace('\n', ", ");
        anyhow!("{}:{line}: this is not TOML ({reason})", path.display())
    })
}

fn check_unedited(path: &Path, expected: &str) -> anyhow::Result<()> {
    ensure!(read_text(path)? == expected, "{} was edited meanwhile", path.display());
    Ok(())
}

/// Writes `text` to a new file at `path`, which gives the same users access as `model`.
fn write_like(model: &Path, path: &Path, text: &str) -> std::io::Result<()> {
    let model = File::open(model)?;
    let before = model.metadata()?;
    let mut file = no_follow::create(path, 0o600)?;
    fchown(&file, Some(before.uid()), Some(before.gid()))?;
    attributes::copy(&model, &file)?;
    file.set_permissions(before.permissions())?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn read_text(path: &Path) -> std::io::Result<String> {
    bounded_file::read_regular_text(path, CONFIG_FILE_BYTES_MAX as u64)
}

/// Sets all keys of `changes` in `table`.
pub(crate) fn merge(table: &mut dyn TableLike, changes: &toml::Table) {
    // The key that identifies a table comes first.
    let mut changes = Vec::from_iter(changes);
    changes.sort_by_key(|(name, _)| !["name", "virtual"].contains(&name.as_str()));
    for (name, change) in changes {
        let Some(old) = table.get_mut(name) else {
            table.insert(name, new_item(name, change));
            continue;
        };
        if let Some((old, change)) = old.as_table_like_mut().zip(change.as_table()) {
            merge(old, change);
        } else {
            let mut new = new_item(name, change);
            copy_comments(old, &mut new);
            *old = new;
        }
    }
}

/// Copies the comment after a value, or those above the first heading of a list of tables.
fn copy_comments(old: &Item, new: &mut Item) {
    match (old, new) {
        (Item::Value(old), Item::Value(new)) => new.decor_mut().clone_from(old.decor()),
        (Item::ArrayOfTables(old), Item::ArrayOfTables(new)) => {
            if let Some((old, new)) = old.get(0).zip(new.get_mut(0)) {
                new.decor_mut().clone_from(old.decor());
            }
        }
        _ => {}
    }
}

fn new_table(keys: &toml::Table) -> Table {
    let mut table = Table::new();
    merge(&mut table, keys);
    table
}

fn new_item(name: &str, value: &toml::Value) -> Item {
    match value {
        toml::Value::Table(keys) => new_table(keys).into(),
        toml::Value::Array(list)
            if name != "backends" && list.iter().all(toml::Value::is_table) =>
        {
            let tables = list.iter().filter_map(toml::Value::as_table).map(new_table);
            ArrayOfTables::from_iter(tables).into()
        }
        value => Item::Value(new_value(value)),
    }
}

fn new_value(value: &toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => (*number).into(),
        toml::Value::Float(number) => (*number).into(),
        toml::Value::Boolean(switch) => (*switch).into(),
        toml::Value::Datetime(time) => time.to_string().into(),
        toml::Value::Array(list) => list.iter().map(new_value).collect(),
        toml::Value::Table(keys) => new_table(keys).into_inline_table().into(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::MetadataExt as _;

    use rustbalance_types::testing::skipped;

    use super::{ConfigFile, attributes};

    /// Returns an ACL in the kernel's format, by which the owner writes and `reader` reads.
    fn acl(reader: u32) -> Vec<u8> {
        // The tag and the rights of the owner, the reader, the group, the mask and the others.
        let entries: [(u16, u16); 5] = [(1, 6), (2, 4), (4, 0), (16, 4), (32, 0)];
        let entry = |(tag, rights): (u16, u16)| {
            let id = if tag == 2 { reader } else { u32::MAX };
            [&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat()
        };
        [2_u32.to_le_bytes().to_vec(), entries.map(entry).concat()].concat()
    }

    #[test]
    fn a_file_keeps_its_acl_and_gets_no_other_and_the_original_itself_comes_back() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let open = |name| File::open(directory.path().join(name)).expect("it exists");
        let access = c"system.posix_acl_access";
        for name in ["with", "without"] {
            std::fs::write(directory.path().join(name), "").expect("the directory is writable");
        }
        if attributes::set(&open("with"), access, &acl(1234)).is_err() {
            skipped("the temporary directory's file system has no ACLs");
            return;
        }
        attributes::set(&open("."), c"system.posix_acl_default", &acl(4321)).expect("it has ACLs");
        for (name, expected) in [("with", Some(acl(1234))), ("without", None)] {
            let inode = || open(name).metadata().expect("it is open").ino();
            let original = inode();
            let mut file = ConfigFile::read(&directory.path().join(name)).expect("it is TOML");
            file.set("cluster.enabled", true);
            file.write().and_then(super::ReplacedFile::restore).expect("it is writable");
            assert_eq!(inode(), original);
            file.write().expect("the directory is writable");
            assert_eq!(attributes::get(&open(name), access).ok(), expected);
        }
        assert_eq!(directory.path().read_dir().expect("it exists").count(), 2);
    }

    #[test]
    fn keys_are_set_in_each_form_of_a_table_and_comments_stay() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("a.toml");
        for text in [
            "# above\n[log] # after",
            "# above\n[cluster]\nenabled = false # after\n[log]\n",
            "# above\n[cluster.hydra] # after\n",
            "# above\ncluster.enabled = false # after\n",
            "# above\r\ncluster = { enabled = false } # after\r\n",
            "cluster = { # above\n  enabled = false, # after\n}\n",
            "cluster = {\n  # above\n  enabled = false # after\n}\n",
            "cluster = {\n  hydra = {\n    # above\n    standby = 2,\n  }, # after\n}\n",
            "# above\nlog = {\n  level = \"\\e\\x41\", # after\n}\n",
        ] {
            std::fs::write(&path, text).expect("the directory is writable");
            let mut file = ConfigFile::read(&path).expect("it is TOML");
            file.set("cluster.enabled", true);
            file.set("cluster.hydra.standby", 1);
            let replaced = file.write().expect("the directory is writable");
            let written = std::fs::read_to_string(&path).expect("it was written");
            assert!(written.contains("# above") && written.contains("# after"), "{written}");
            let tables: toml::Table = written.parse().expect("it is TOML");
            let expected = "enabled = true\nhydra.standby = 1".parse().map(toml::Value::Table);
            assert_eq!(tables["cluster"], expected.expect("it is TOML"), "{written}");
            file.write().expect_err("the file is not the one that was read");
            replaced.restore().expect("the directory is writable");
            assert_eq!(std::fs::read_to_string(&path).expect("it was restored"), text);
        }
    }
}
