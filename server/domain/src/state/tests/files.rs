use super::*;

fn store(content: u8) -> Command {
    Command::StoreFile {
        fleet: FleetName::default_fleet(),
        sha256: Digest([content; 32]),
        body: Bytes::from_static(b"packed"),
        upload: None,
    }
}

fn bundle(group: &mut Group, content: u8, files: &[u8]) -> Result<Applied, Rejected> {
    let parent = group.state.newest_version(&FleetName::default_fleet());
    let plain = publish(parent.map(|it| it.digest), content);
    group.apply(Command::PublishWith {
        publication: plain.publication().expect("a publication").clone(),
        upload: None,
        how: Box::default(),
        files: Some(files.iter().map(|it| Digest([*it; 32])).collect()),
    })
}

#[test]
fn a_file_stays_while_a_version_with_a_document_names_it_and_an_hour_without_one() {
    let (mut group, fleet) = (Group::begun(), FleetName::default_fleet());
    let kept =
        |group: &Group| -> Vec<u8> { group.state.files.keys().map(|it| it.1.0[0]).collect() };
    assert_eq!(
        bundle(&mut group, 1, &[1]),
        Err(Rejected::NoSuchFile(Digest([1; 32])))
    );
    (1..=3).for_each(|content| drop(group.done(store(content))));
    for (content, files) in [(1, &[1, 2][..]), (2, &[2]), (3, &[2])] {
        bundle(&mut group, content, files).expect("published");
    }
    group.pass(StoredFile::UNNAMED_MS - 1);
    assert_eq!(kept(&group), [1, 2, 3]);
    group.pass(1);
    assert_eq!(kept(&group), [1, 2]);
    group.done(Command::PruneVersions {
        fleet: fleet.clone(),
        keep: 2,
    });
    group.pass(1);
    assert_eq!(
        (kept(&group), group.state.files_of(&fleet, 1)),
        (vec![2], None)
    );
}
