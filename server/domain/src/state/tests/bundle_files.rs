//! Tests how long bundle files are retained.

use super::*;

fn store_file(content: u8) -> Command {
    Command::StoreFile {
        fleet: FleetName::default_fleet(),
        sha256: Digest([content; 32]),
        body: Bytes::from_static(b"packed"),
        upload: None,
    }
}

fn publish_bundle(
    group: &mut TestCluster,
    content: u8,
    files: &[u8],
) -> Result<CommandOutput, CommandError> {
    let parent = group.state.newest_version(&FleetName::default_fleet());
    let plain = publish(parent.map(|it| it.digest), content);
    group.apply(Command::PublishWith {
        publication: plain.publication().expect("a publication").clone(),
        upload: None,
        options: Box::default(),
        files: Some(files.iter().map(|it| Digest([*it; 32])).collect()),
    })
}

#[test]
fn a_file_is_retained_while_referenced_or_for_an_hour_after_being_stored() {
    let (mut group, fleet) = (TestCluster::bootstrapped(), FleetName::default_fleet());
    let stored_files =
        |group: &TestCluster| -> Vec<u8> { group.state.files.keys().map(|it| it.1.0[0]).collect() };
    assert_eq!(
        publish_bundle(&mut group, 1, &[1]),
        Err(CommandError::NoSuchFile(Digest([1; 32])))
    );
    (1..=3).for_each(|content| drop(group.apply_ok(store_file(content))));
    for (content, files) in [(1, &[1, 2][..]), (2, &[2]), (3, &[2])] {
        publish_bundle(&mut group, content, files).expect("published");
    }
    group.advance(StoredBundleFile::UNREFERENCED_TTL_MS - 1);
    assert_eq!(stored_files(&group), [1, 2, 3]);
    group.advance(1);
    assert_eq!(stored_files(&group), [1, 2]);
    group.apply_ok(Command::PruneVersions {
        fleet: fleet.clone(),
        keep: 2,
    });
    group.advance(1);
    assert_eq!(
        (stored_files(&group), group.state.files_of(&fleet, 1)),
        (vec![2], None)
    );
}
