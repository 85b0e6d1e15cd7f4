//! The stored formats of a source's record.

use serde::{Deserialize, Serialize};

use super::{ServicePause, SourceDocument, SourceRecord, Verification};
use crate::table::{FirstFormat, Format};
use crate::{ChangeId, Digest, FleetName, Millis, Owner, PrefixSet, SAFE_DEFAULTS_LEVEL};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SourceRecordV1 {
    owner: Owner,
    digest: Digest,
    position: u64,
    change: ChangeId,
    commit: Option<String>,
    origin: Option<FleetName>,
    specs: Option<Digest>,
    is_template: bool,
    document: Option<SourceDocument>,
    gained: PrefixSet,
    serving_since_ms: Option<Millis>,
    earlier_service_ms: Option<Millis>,
    verification: Verification,
    rolled_back_ms: Option<Millis>,
}

impl FirstFormat for SourceRecordV1 {}

impl Format for SourceRecord {
    const VERSION: u8 = 2;
    const LEVEL: u32 = SAFE_DEFAULTS_LEVEL;
    type Previous = SourceRecordV1;

    fn migrate(old: SourceRecordV1) -> Self {
        Self {
            owner: old.owner,
            digest: old.digest,
            position: old.position,
            change: old.change,
            commit: old.commit,
            origin: old.origin,
            specs: old.specs,
            is_template: old.is_template,
            document: old.document,
            gained: old.gained,
            serving_since_ms: old.serving_since_ms,
            earlier_service_ms: old.earlier_service_ms,
            verification: old.verification,
            rolled_back_ms: old.rolled_back_ms,
            pause: ServicePause::default(),
        }
    }

    fn downgrade(&self) -> SourceRecordV1 {
        SourceRecordV1 {
            owner: self.owner.clone(),
            digest: self.digest,
            position: self.position,
            change: self.change,
            commit: self.commit.clone(),
            origin: self.origin.clone(),
            specs: self.specs,
            is_template: self.is_template,
            document: self.document.clone(),
            gained: self.gained.clone(),
            serving_since_ms: self.serving_since_ms,
            earlier_service_ms: self.earlier_service_ms,
            verification: self.verification,
            rolled_back_ms: self.rolled_back_ms,
        }
    }

    fn fits_previous(&self) -> bool {
        self.pause == ServicePause::default()
    }
}
