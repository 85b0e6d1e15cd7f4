//! Recovers a group that has permanently lost its quorum, from one manager's data directory.

use std::path::Path;

use krakend_domain::NewEpochReason;
use uuid::Uuid;

use super::{
    NewGroup, OfflineError,
    inspect::lock_and_read,
    new_group::{NewGroupOptions, create_group},
};
use crate::store::StatisticsChoice;

/// Turns this directory's manager into a single-member group that keeps everything in its log. Use it when the other managers are
/// permanently lost. `group_id` is the group that the operator intends to recover, `user` is the operating system user, and
/// `now_ms` is UTC in milliseconds.
pub async fn recover(
    data_dir: &Path,
    group_id: Uuid,
    user: &str,
    now_ms: u64,
    statistics: StatisticsChoice,
) -> Result<NewGroup, OfflineError> {
    let locked = lock_and_read(data_dir, statistics).await?;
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
        if dropped.is_empty() {
            "nobody".into()
        } else {
            dropped.join(", ")
        }
    );
    let options = NewGroupOptions {
        manager_id: report.manager_id,
        node: locked.node,
        cause: NewEpochReason::Recovered,
        epoch: None,
        message,
        user: user.into(),
        now_ms,
        admin_token: None,
    };
    create_group(data_dir, locked.base, options).await
}
