use std::path::Path;

use krakend_domain::EpochCause;
use uuid::Uuid;

use super::{
    NewGroup, OfflineError,
    inspect::lock_and_read,
    new_group::{NewGroupOptions, create_group},
};

/// Makes the manager of this directory a group of one with everything in its log, because the others are gone for
/// good. `group_id` is the group that the operator means, `by` the operating system's user; `now_ms` is UTC in milliseconds.
pub async fn recover(
    data_dir: &Path,
    group_id: Uuid,
    user: &str,
    now_ms: u64,
) -> Result<NewGroup, OfflineError> {
    let locked = lock_and_read(data_dir).await?;
    let report = locked.report;
    if report.group_id != group_id {
        return Err(OfflineError::OtherGroup {
            dir: data_dir.into(),
            found: report.group_id,
            given: group_id,
        });
    }
    let dropped: Vec<&str> = report
        .dropped_members()
        .map(|it| it.node.name.as_str())
        .collect();
    let message = format!(
        "recovered after the quorum was lost: group {group_id}, epoch {}, index {}; dropped {}",
        report.epoch,
        report.last_index,
        match dropped.is_empty() {
            true => "nobody".into(),
            false => dropped.join(", "),
        }
    );
    let options = NewGroupOptions {
        manager_id: report.manager_id,
        node: locked.node,
        cause: EpochCause::Recovered,
        epoch: None,
        message,
        user: user.into(),
        now_ms,
    };
    create_group(data_dir, locked.base, options).await
}
