//! The rules of `apply` that the releases before 0.4.0 lack. Only their logs are replayed without
//! them. No other code names the level of such a release.

use crate::ClusterState;

#[derive(Clone, Copy, Debug)]
pub(crate) enum ApplyRule {
    /// The audit trail, and statistics in packed windows.
    Formed,
    /// `keep_versions` counts distinct documents.
    DistinctVersions,
    /// The present wording of stored texts.
    PlainTexts,
    /// API keys, revocations, and the refusal of KrakenD CE with them.
    AccessLists,
    /// The judge's options, and bars only for what it has judged.
    JudgeOptions,
    /// Nodes join and leave a rollout's batches.
    RolloutMembership,
    /// An election's event has its term.
    TermInEvents,
    /// The history of served versions.
    VersionHistory,
    /// Closed windows, and eviction by the budget.
    Budget,
    /// A revocation has an event.
    RevocationEvents,
    /// Tokens' details, and enforced policies.
    TokenDetails,
    /// Every version comes from changes of owners.
    Changes,
    /// Several grants for a token, and the review of a restore.
    Grants,
    /// API keys' usage by day, and changes of their roles.
    KeyUsage,
    /// More series in a window.
    LargeWindows,
    /// Advised commands name the default fleet too.
    NamedFleets,
    /// A window is folded in parts.
    PartialFolds,
}

impl ApplyRule {
    pub(crate) const fn level(self) -> u32 {
        match self {
            Self::Formed => 10,
            Self::DistinctVersions | Self::PlainTexts => 11,
            Self::AccessLists
            | Self::JudgeOptions
            | Self::RolloutMembership
            | Self::TermInEvents
            | Self::VersionHistory => 12,
            Self::Budget | Self::RevocationEvents | Self::TokenDetails => 13,
            Self::Changes
            | Self::Grants
            | Self::KeyUsage
            | Self::LargeWindows
            | Self::NamedFleets
            | Self::PartialFolds => 14,
        }
    }
}

impl ClusterState {
    pub(crate) fn has_rule(&self, rule: ApplyRule) -> bool {
        self.meta.feature_level >= rule.level()
    }
}

/// Whether a group of some release can have had this level. A group has 0 and 1 while it forms.
pub fn is_released_level(level: u32) -> bool {
    level <= 1 || level >= ApplyRule::Formed.level()
}
