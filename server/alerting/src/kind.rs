//! The table of all kinds of alarms.

use krakend_domain::{IncidentKey, IncidentSeverity, IncidentSubject};

/// The part of the product that shows a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    Traffic,
    Nodes,
    Configuration,
    Drift,
    Access,
    License,
    Notifications,
    Managers,
}

/// The columns are the stored name, the area, the severity unless the rule sets another, the seconds
/// for which an alarm must last before it opens an incident, and the template of the title.
macro_rules! alarm_kinds {
    ($($variant:ident $name:literal $area:ident $severity:ident $wait_s:literal $title:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum AlarmKind { $($variant,)* }

        impl AlarmKind {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns `None` for a kind that only a newer manager knows.
            pub fn from_name(name: &str) -> Option<Self> {
                match name { $($name => Some(Self::$variant),)* _ => None }
            }

            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            pub fn area(self) -> Area {
                match self { $(Self::$variant => Area::$area,)* }
            }

            pub fn severity(self) -> IncidentSeverity {
                match self { $(Self::$variant => IncidentSeverity::$severity,)* }
            }

            pub(crate) fn wait_ms(self) -> u64 {
                1_000 * match self { $(Self::$variant => $wait_s,)* }
            }

            /// See [`crate::incident_title`] for the placeholders.
            pub(crate) fn title_template(self) -> &'static str {
                match self { $(Self::$variant => $title,)* }
            }
        }
    };
}

// Traffic waits for two more samples, so that one cause's incidents open together. A wait of 30 s
// outlasts an ordinary restart of a manager or a gateway.
alarm_kinds! {
    RequestsFailing "requests-failing" Traffic Critical 20 "{share} requests {fail|failed}";
    RequestsRefused "requests-refused" Traffic Critical 20 "{share} requests {are|were} refused";
    TrafficFallen "traffic-fallen" Traffic Warning 20 "traffic fell sharply";
    EndpointFailing "endpoint-failing" Traffic Critical 20 "{share} requests to {subject} {fail|failed}";
    EndpointHanging "endpoint-hanging" Traffic Critical 20 "{share} requests to {subject} {get|got} no response in time";
    EndpointUnauthorized "endpoint-unauthorized" Traffic Critical 20 "{share} requests to {subject} {get|got} 401";
    EndpointClientErrors "endpoint-client-errors" Traffic Critical 20 "{share} requests to {subject} {get|got} 4xx";
    EndpointRefusing "endpoint-refusing" Traffic Critical 20 "{share} requests to {subject} {are|were} refused";
    EndpointRedirecting "endpoint-redirecting" Traffic Critical 20 "{share} requests to {subject} {are|were} redirected";
    EndpointIncomplete "endpoint-incomplete" Traffic Critical 20 "{share} responses of {subject} {are|were} incomplete";
    EndpointSlow "endpoint-slow" Traffic Warning 20 "{subject} {is|was} ten times slower than usual";
    BackendFailing "backend-failing" Traffic Warning 20 "{share} calls to {subject} {fail|failed}";
    BackendHostEjected "backend-host-ejected" Traffic Warning 20 "{count backend host} ejected";
    ObjectiveErrors "objective-errors" Traffic Critical 20 "errors {use|used} up the budget of {subject} too fast";
    ObjectiveLatency "objective-latency" Traffic Critical 20 "slow requests {use|used} up the budget of {subject} too fast";
    ObjectiveTraffic "objective-traffic" Traffic Critical 20 "objective {subject} {gets|got} too few requests";
    EndpointsGone "endpoints-gone" Configuration Warning 0 "{share} requests {are|were} for removed endpoints";
    VersionRefused "version-refused" Configuration Warning 0 "{count node} refused a version";
    FeatureIgnored "feature-ignored" Configuration Warning 0 "the gateways {ignore|ignored} a feature of the configuration";
    ProtectionIneffective "protection-ineffective" Configuration Warning 0 "a protection of the configuration {has|had} no effect";
    NodeNotServing "node-not-serving" Configuration Warning 0 "{nodes are} serving nothing";
    RolloutAwaitingApproval "rollout-awaiting-approval" Configuration Info 0 "the rollout of {subject} {waits|waited} for approval";
    RolloutPaused "rollout-paused" Configuration Warning 0 "the rollout of {subject} {is|was} paused";
    RolloutHalted "rollout-halted" Configuration Warning 0 "the rollout of {subject} halted";
    RolloutRegressed "rollout-regressed" Configuration Warning 0 "the fleet {serves|served} worse since {subject}";
    RolloutRolledBack "rollout-rolled-back" Configuration Warning 0 "the rollout of {subject} failed and was rolled back";
    TeamPublicationFailed "team-publication-failed" Configuration Warning 0 "a publication of team {subject} failed or was reverted";
    SourceRolledBack "source-rolled-back" Configuration Warning 0 "a source of {subject} {is|was} still serving after its rollback elsewhere";
    VariableOutdated "variable-outdated" Configuration Warning 900 "{subject} still {serves|served} the old value of {count variable}";
    TeamApprovalPending "team-approval-pending" Configuration Info 0 "a publication of team {subject} {waits|waited} for approval";
    NodeFailing "node-failing" Nodes Warning 30 "{share} requests on {subject} {fail|failed}";
    NodeRefusing "node-refusing" Nodes Warning 30 "node {subject} {refuses|refused} requests that other nodes {serve|served}";
    NodeHanging "node-hanging" Nodes Warning 30 "requests on {subject} {get|got} no response in time";
    GatewayRestarting "gateway-restarting" Nodes Warning 0 "the gateway on {subject} restarted {count time}";
    NodesCrashing "nodes-crashing" Nodes Warning 0 "nodes of fleet {subject} {keep|kept} dying";
    StatisticsSilent "statistics-silent" Nodes Warning 30 "{nodes are} sending no statistics";
    StatisticsCapped "statistics-capped" Nodes Info 0 "some endpoints {have|had} no statistics of their own";
    NodesUnreachable "nodes-unreachable" Nodes Warning 30 "{nodes are} unreachable";
    NodesWithoutSession "nodes-without-session" Nodes Warning 30 "{nodes are} without a session";
    NodesVersionBehind "nodes-version-behind" Nodes Warning 60 "{nodes are} behind the fleet's version";
    NodesAccessBehind "nodes-access-behind" Nodes Critical 30 "{nodes are} behind on API keys and revocations";
    NodesTooOld "nodes-too-old" Nodes Critical 0 "{nodes are} too old for the managers";
    NodesNotAccepting "nodes-not-accepting" Nodes Critical 30 "{nodes are} not accepting connections";
    NodesClockOff "nodes-clock-off" Nodes Warning 60 "{nodes are} running with a wrong clock";
    NodesNotReady "nodes-not-ready" Nodes Warning 30 "{nodes are} not ready";
    NoNodes "no-nodes" Nodes Critical 30 "fleet {subject} {has|had} no node left in traffic";
    GatewayCertificateExpiring "gateway-certificate-expiring" Nodes Warning 0 "a TLS certificate of fleet {subject} {needs|needed} renewal";
    LimitsPartitioned "limits-partitioned" Nodes Warning 30 "rate limits are not shared by all nodes";
    DnsFailing "dns-failing" Nodes Warning 30 "DNS {fails|failed} on {count node}";
    GossipBlocked "gossip-blocked" Nodes Warning 0 "gossip blocked";
    FleetMissing "fleet-missing" Nodes Warning 0 "nodes of a fleet that does not exist";
    CertificateExpiring "certificate-expiring" Nodes Warning 0 "certificate expiring{on}";
    DuplicateId "duplicate-id" Nodes Warning 0 "duplicate id{on}";
    Drift "drift" Drift Warning 0 "changed gateway files";
    ApiKeyExpiring "api-key-expiring" Access Warning 0 "API key {subject} {expires soon|was about to expire}";
    PlainHttp "plain-http" Access Warning 0 "callers {use|used} plain HTTP";
    RestoreUnreviewed "restore-unreviewed" Access Warning 0 "a restore {awaits|awaited} review";
    RevocationsRecovered "revocations-recovered" Access Warning 0 "a restore had lost revocations";
    LicenseExpiring "license-expiring" License Warning 0 "licence expiring";
    LicenseExceeded "license-exceeded" License Warning 0 "licence exceeded";
    LicenseUnverified "license-unverified" License Warning 0 "licence unverified{on}";
    NoSeat "no-seat" License Warning 0 "nodes without a seat";
    NotificationFailing "notification-failing" Notifications Warning 0 "notifications to {subject} {fail|failed}";
    Test "test" Notifications Info 0 "test notification to {subject}";
    NoLeader "no-leader" Managers Critical 0 "manager {subject} {has|had} no leader";
    ManagerUnreachable "manager-unreachable" Managers Warning 30 "manager {subject} {is|was} unreachable";
    LeftOut "left-out" Managers Warning 0 "no contact with the leader{on}";
    WrongAddress "wrong-address" Managers Warning 0 "wrong address{on}";
    TakingOldPlace "taking-old-place" Managers Warning 0 "rejoining under a new id{on}";
    DamagedFiles "damaged-files" Managers Warning 0 "damaged files{on}";
    DiskLow "disk-low" Managers Warning 0 "low disk space{on}";
    DiskLowMajority "disk-low-majority" Managers Critical 0 "low disk space blocks changes";
    DiskStalled "disk-stalled" Managers Critical 0 "disk stalled{on}";
    SnapshotFailing "snapshot-failing" Managers Warning 0 "snapshot failing{on}";
    StateUnwritten "state-unwritten" Managers Warning 0 "state unwritten{on}";
    StateDiverged "state-diverged" Managers Critical 0 "state diverged{on}";
    StatesDiffer "states-differ" Managers Critical 0 "states differ{on}";
    StateFull "state-full" Managers Critical 0 "a full state blocks publications";
    BudgetUnconfirmed "budget-unconfirmed" Managers Warning 0 "statistics exceed their budget";
    BackupFailing "backup-failing" Managers Warning 0 "backup failing";
    BackupOverdue "backup-overdue" Managers Warning 0 "backup overdue";
    BackupVolumeFull "backup-volume-full" Managers Warning 0 "too little space for backups{on}";
    EpochBehind "epoch-behind" Managers Critical 0 "nodes follow a newer group";
    ForeignNodes "foreign-nodes" Managers Critical 0 "nodes of another group{on}";
    ClockOff "clock-off" Managers Warning 0 "clock off{on}";
    ClockBehind "clock-behind" Managers Warning 0 "clock behind{on}";
    ClockHeld "clock-held" Managers Warning 0 "clock held";
    SecretFile "secret-file" Managers Warning 0 "secret file{on}";
    SecretMissing "secret-missing" Managers Warning 0 "secret missing{on}";
    SettingUnusable "setting-unusable" Managers Warning 0 "setting unusable{on}";
    InfluxBehind "influx-behind" Managers Warning 0 "influx behind";
}

impl AlarmKind {
    pub fn of(key: &IncidentKey) -> Option<Self> {
        Self::from_name(&key.kind)
    }

    pub fn is_kind_of(self, key: &IncidentKey) -> bool {
        key.kind == self.name()
    }

    /// Whether the nodes' statistics show this problem.
    pub fn measures_requests(self) -> bool {
        let is_of_nodes = matches!(
            self,
            Self::NodeFailing | Self::NodeRefusing | Self::NodeHanging
        );
        is_of_nodes || (self.area() == Area::Traffic && self != Self::BackendHostEjected)
    }
}

impl Area {
    pub fn of(key: &IncidentKey) -> Self {
        match (AlarmKind::of(key).map(AlarmKind::area), &key.subject) {
            // Managers have certificates and ids too.
            (Some(Self::Nodes), IncidentSubject::Manager(_)) | (None, _) => Self::Managers,
            (Some(area), _) => area,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Traffic => "traffic",
            Self::Nodes => "nodes",
            Self::Configuration => "configuration",
            Self::Drift => "drift",
            Self::Access => "access",
            Self::License => "license",
            Self::Notifications => "notifications",
            Self::Managers => "managers",
        }
    }
}
