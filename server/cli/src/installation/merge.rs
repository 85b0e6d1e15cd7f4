//! Merges several files into one installation.
//!
//! The unit is the resource, as `diff` names it. So each team can have a file of its own for the
//! same fleet, and no file overrides another.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use krakend_api as api;

use super::{
    file::{self, Variables},
    paths,
};

/// Two files define the same resource.
#[derive(Debug, thiserror::Error)]
#[error(
    "{resource} is in both {} and {}, so nothing was changed: remove it from one of them",
    first.display(),
    second.display()
)]
pub struct DuplicateResourceError {
    resource: String,
    first: PathBuf,
    second: PathBuf,
}

/// Loads the files and directories. Each file's references are resolved against its own directory.
pub fn load(arguments: &[PathBuf], variables: Variables<'_>) -> anyhow::Result<api::Installation> {
    let mut merged = api::Installation::default();
    let mut origins = BTreeMap::new();
    for path in paths::expand(arguments)? {
        let mut merger = FileMerger {
            path: &path,
            origins: &mut origins,
        };
        merger.add_installation(&mut merged, file::load(&path, variables)?)?;
    }
    Ok(merged)
}

/// Adds the resources of one file.
struct FileMerger<'a> {
    path: &'a Path,
    /// The file of each resource so far, by the keys that lead to it.
    origins: &'a mut BTreeMap<Vec<String>, PathBuf>,
}

impl FileMerger<'_> {
    fn add_installation(
        &mut self,
        merged: &mut api::Installation,
        added: api::Installation,
    ) -> Result<(), DuplicateResourceError> {
        // No `..` here or for a fleet, so that a new kind of resource cannot be forgotten and pruned.
        let api::Installation {
            access,
            fleets,
            destinations,
            sign_in_providers,
            sign_in_rules,
            combine_sign_in_rules,
        } = added;
        self.add_one(&["access"], &mut merged.access, access)?;
        for (name, fleet) in fleets {
            self.add_fleet(&name, merged.fleets.entry(name.clone()).or_default(), fleet)?;
        }
        self.add_each(&["destinations"], &mut merged.destinations, destinations)?;
        self.add_each(
            &["sign_in_providers"],
            &mut merged.sign_in_providers,
            sign_in_providers,
        )?;
        self.add_each(&["sign_in_rules"], &mut merged.sign_in_rules, sign_in_rules)?;
        self.add_one(
            &["combine_sign_in_rules"],
            &mut merged.combine_sign_in_rules,
            combine_sign_in_rules,
        )
    }

    fn add_fleet(
        &mut self,
        name: &str,
        merged: &mut api::FleetDefinition,
        added: api::FleetDefinition,
    ) -> Result<(), DuplicateResourceError> {
        let api::FleetDefinition {
            gateway,
            policy,
            enforcement,
            judge,
            declarations,
            promotion,
            variables,
            checks,
            objectives,
            teams,
        } = added;
        let keys = |field| ["fleets", name, field];
        self.add_one(&keys("gateway"), &mut merged.gateway, gateway)?;
        self.add_one(&keys("policy"), &mut merged.policy, policy)?;
        self.add_one(&keys("enforcement"), &mut merged.enforcement, enforcement)?;
        self.add_one(&keys("judge"), &mut merged.judge, judge)?;
        self.add_one(
            &keys("declarations"),
            &mut merged.declarations,
            declarations,
        )?;
        self.add_one(&keys("promotion"), &mut merged.promotion, promotion)?;
        self.add_one(&keys("variables"), &mut merged.variables, variables)?;
        self.add_each(&keys("checks"), &mut merged.checks, checks)?;
        self.add_each(&keys("objectives"), &mut merged.objectives, objectives)?;
        self.add_each(&keys("teams"), &mut merged.teams, teams)
    }

    fn add_one<T>(
        &mut self,
        keys: &[&str],
        merged: &mut Option<T>,
        added: Option<T>,
    ) -> Result<(), DuplicateResourceError> {
        if added.is_some() {
            self.claim(keys)?;
            *merged = added;
        }
        Ok(())
    }

    fn add_each<T>(
        &mut self,
        parent_keys: &[&str],
        merged: &mut BTreeMap<String, T>,
        added: BTreeMap<String, T>,
    ) -> Result<(), DuplicateResourceError> {
        for (name, resource) in added {
            self.claim(&[parent_keys, &[&name]].concat())?;
            merged.insert(name, resource);
        }
        Ok(())
    }

    fn claim(&mut self, keys: &[&str]) -> Result<(), DuplicateResourceError> {
        let owned_keys = keys.iter().copied().map(str::to_owned).collect();
        let Some(first) = self.origins.insert(owned_keys, self.path.to_owned()) else {
            return Ok(());
        };
        Err(DuplicateResourceError {
            resource: keys.join("."),
            first,
            second: self.path.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use tempfile::TempDir;

    use super::{paths::EmptyDirectoryError, *};

    fn directory(files: &[(&str, &str)]) -> TempDir {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, text).expect("written");
        }
        dir
    }

    fn load_from(dir: &TempDir, names: &[&str]) -> anyhow::Result<api::Installation> {
        let paths = Vec::from_iter(names.iter().map(|name| dir.path().join(name)));
        load(&paths, &|_| None)
    }

    #[test]
    fn the_files_of_a_directory_form_one_installation() {
        let dir = directory(&[
            (
                "a.yml",
                "\u{feff}fleets:\r\n  shop:\r\n    policy: {canary: 1}\r\n",
            ),
            (
                "b.YAML",
                "fleets: {shop: {teams: {orders: {prefixes: [/o]}}}}",
            ),
            (
                "c.json",
                "{\n\t\"fleets\": {\"shop\": {\"teams\": {\"cart\": {}}}, \"blog\": {}}\n}",
            ),
            (".hidden.yml", "invalid"),
            ("a.yml~", "invalid"),
            ("a.yml.bak", "invalid"),
            ("#a.yml#", "invalid"),
            ("old.yml/a.yml", "invalid"),
        ]);
        let fleets = load_from(&dir, &["", "a.yml"]).expect("merged").fleets;
        assert_eq!(Vec::from_iter(fleets.keys()), ["blog", "shop"]);
        assert_eq!(
            Vec::from_iter(fleets["shop"].teams.keys()),
            ["cart", "orders"]
        );
        assert!(fleets["shop"].policy.is_some());
    }

    #[test]
    fn a_resource_in_two_files_is_an_error_that_names_both() {
        for (text, resource) in [
            (
                "fleets: {shop: {policy: {canary: 1}}}",
                "fleets.shop.policy",
            ),
            ("fleets: {shop: {teams: {a: {}}}}", "fleets.shop.teams.a"),
            ("destinations: {team: {}}", "destinations.team"),
            ("combine_sign_in_rules: true", "combine_sign_in_rules"),
        ] {
            let dir = directory(&[("2.yml", text), ("1.yml", text)]);
            let error = load_from(&dir, &[""]).err().expect(text);
            let error: DuplicateResourceError = error.downcast().expect("typed");
            assert_eq!(error.resource, resource);
            assert_eq!(error.first, dir.path().join("1.yml"));
            assert_eq!(error.second, dir.path().join("2.yml"));
        }
    }

    #[test]
    fn nothing_that_is_empty_or_missing_is_skipped() {
        let dir = directory(&[
            ("a.yml", "fleets: {shop: {}}"),
            ("none/README.md", ""),
            ("blank/a.yml", ""),
            ("broken/a.yml", "fleets: {blog: {}}"),
        ]);
        let error = load_from(&dir, &["a.yml", "none"]).err().expect("empty");
        assert!(error.is::<EmptyDirectoryError>(), "{error}");
        symlink("gone", dir.path().join("broken/b.yml")).expect("a link");
        for name in ["blank", "broken", "missing"] {
            assert!(load_from(&dir, &["a.yml", name]).is_err(), "{name}");
        }
    }

    #[test]
    fn a_reference_is_relative_to_its_file_also_in_a_config_map() {
        let dir = directory(&[
            (
                "map/..2027_01_05/a.yml",
                "destinations: {a: {key: '${file:key}'}}",
            ),
            ("map/..2027_01_05/key", "of a"),
            ("other/b.yml", "destinations: {b: {key: '${file:key}'}}"),
            ("other/key", "of b"),
        ]);
        for (target, name) in [
            ("..2027_01_05", "..data"),
            ("..data/a.yml", "a.yml"),
            ("..data/key", "key"),
        ] {
            symlink(target, dir.path().join("map").join(name)).expect("a link");
        }
        let destinations = load_from(&dir, &["map", "other/b.yml"])
            .expect("merged")
            .destinations;
        assert_eq!(destinations["a"].key.as_deref(), Some("of a"));
        assert_eq!(destinations["b"].key.as_deref(), Some("of b"));
    }
}
