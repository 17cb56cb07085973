//! No code: this package's manifest gives each crate's tests the features of the whole workspace.

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::process::Command;

    /// Returns each package that `cargo test` compiles for a selection, with its features. Macros
    /// and build scripts have features of their own, so what a program links is listed once more.
    fn compiled(selection: &[&str]) -> BTreeSet<String> {
        let linked = tree("normal,dev,no-proc-macro", selection).into_iter();
        linked.map(|line| line + " (linked)").chain(tree("normal,dev,build", selection)).collect()
    }

    fn tree(edges: &str, selection: &[&str]) -> Vec<String> {
        let mut tree = Command::new(env!("CARGO"));
        tree.args(["tree", "--frozen", "--prefix=none", "--format={p}: {f}", "--edges", edges])
            .args(selection);
        let tree = tree.output().expect("cargo runs");
        assert!(tree.status.success(), "{tree:?}");
        let lines = String::from_utf8(tree.stdout).expect("cargo prints UTF-8");
        lines.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    #[test]
    fn the_tests_of_one_crate_compile_no_dependency_again() {
        let workspace = compiled(&["--workspace"]);
        let crates = rustbalance_types::testing::repository().join("crates").read_dir();
        let folders = crates.expect("the folder exists").flatten().map(|entry| entry.file_name());
        let mut names =
            Vec::from_iter(folders.map(|name| format!("rustbalance-{}", name.display())));
        names
            .extend(["rustbalance", "rustbalance-tests", "rustbalance-liveness"].map(String::from));
        for name in names {
            let mut own = compiled(&["--package", &name]);
            let needs_arti = own.iter().any(|line| line.starts_with("tor-"));
            own.retain(|line| !workspace.contains(line) && !line.starts_with(&format!("{name} ")));
            let of_workspace = own.iter().flat_map(|line| {
                let package = line.split(": ").next().unwrap_or_default();
                workspace.iter().filter(move |other| other.starts_with(package))
            });
            assert!(
                own.is_empty() || !needs_arti,
                "{name} has {own:#?}, but the workspace {:#?}: ask for these features in \
                 tests/features/Cargo.toml, or for our crates in the dev-dependencies of {name}",
                Vec::from_iter(of_workspace)
            );
        }
    }
}
