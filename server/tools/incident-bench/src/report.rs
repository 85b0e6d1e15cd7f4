//! Scores the pages, and compares the scores with the goals.

use std::fmt;

use krakend_domain::{GatewayKind, IncidentSeverity};
use serde::Serialize;

use crate::IncidentBenchOptions;
use crate::outage::{Culprit, Extent, Outage, OutageKind};
use crate::simulation::{OrdinaryRun, Page, PagerLog};

const MAX_PAGES_IN_30_DAYS: f64 = 1.0;
const MAX_WARNINGS_A_DAY: f64 = 1.0;
const MIN_PAGED_PERCENT: f64 = 98.0;
const MAX_PAGES_PER_CAUSE: f64 = 1.1;
const MIN_NAMED_PERCENT: f64 = 95.0;
const MAX_WRONG_VERSION_PERCENT: f64 = 1.0;

#[derive(Debug, Serialize)]
pub struct IncidentBenchReport {
    pub seed: u64,
    pub fleet_days: f64,
    pub false_pages: usize,
    pub false_warnings: usize,
    /// The active, unsilenced critical incidents that a destination lacked.
    pub lost_pages: usize,
    pub outages: Vec<OutageScore>,
    pub total: PageScore,
    pub meets_goals: bool,
    /// One line for each false page or warning, and for each outage with a missing or wrong page.
    #[serde(skip)]
    pub faults: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct OutageScore {
    kind: OutageKind,
    extent: Extent,
    #[serde(flatten)]
    score: PageScore,
    median_delay_s: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct PageScore {
    pub causes: usize,
    /// The causes that got a page of their own.
    pub paged: usize,
    pub pages: usize,
    /// The pages of outages whose culprit is a host, a node or a version.
    pub nameable_pages: usize,
    pub named_right: usize,
    /// Without the pages that name all replicas of the backend, because KrakenD does not reveal which fails.
    pub named_exactly: usize,
    pub wrong_versions: usize,
    #[serde(skip)]
    delays_s: Vec<u64>,
}

fn names(page: &Page, culprit: &Culprit) -> bool {
    match culprit {
        Culprit::Hosts(hosts) => {
            let is_named = |host: &String| page.hosts.iter().any(|named| host.ends_with(named));
            page.hosts.len() == hosts.len() && hosts.iter().all(is_named)
        }
        Culprit::FirstNode => page.node == Some(0),
        Culprit::Version(published_ms) => page.version_published_ms == Some(*published_ms),
        Culprit::Other => false,
    }
}

/// Whether the page names the backend of the failing replica, and the gateway reveals no more.
fn names_backend(page: &Page, outage: &Outage) -> bool {
    let mut backends = outage.fleet.services.iter().filter(|service| {
        outage
            .causes
            .iter()
            .any(|cause| cause.culprit == Culprit::Hosts(service.hosts[..1].to_vec()))
    });
    outage.fleet.gateway == GatewayKind::Krakend
        && matches!(
            outage.kind,
            OutageKind::HangingHost | OutageKind::FailingHost | OutageKind::MissingRoutes
        )
        && backends.any(|service| names(page, &Culprit::Hosts(service.hosts.clone())))
}

fn percent(count: usize, total: usize) -> f64 {
    100.0 * count as f64 / total.max(1) as f64
}

impl PageScore {
    /// A cause gets the first page that names it, or else one that names no other cause.
    fn of(outage: &Outage, pages: &[Page]) -> Self {
        let causes = &outage.causes;
        let is_right = |page: &Page| causes.iter().any(|cause| names(page, &cause.culprit));
        let mut unnamed = pages.iter().filter(|page| !is_right(page));
        let mut delays_s = Vec::new();
        for cause in causes {
            let first = if causes.len() == 1 {
                pages.first()
            } else {
                let named = pages.iter().find(|page| names(page, &cause.culprit));
                named.or_else(|| unnamed.find(|page| page.time_ms >= cause.start_ms))
            };
            let timely = first.filter(|page| page.time_ms < outage.period.end);
            delays_s.extend(timely.map(|page| (page.time_ms - cause.start_ms) / 1_000));
        }
        let blames_wrongly = |page: &&Page| {
            let blamed = page.version_published_ms.map(Culprit::Version);
            blamed.is_some_and(|blamed| causes.iter().all(|cause| cause.culprit != blamed))
        };
        let is_nameable = causes[0].culprit != Culprit::Other;
        Self {
            causes: causes.len(),
            paged: delays_s.len(),
            pages: pages.len(),
            nameable_pages: if is_nameable { pages.len() } else { 0 },
            named_right: pages
                .iter()
                .filter(|page| is_right(page) || names_backend(page, outage))
                .count(),
            named_exactly: pages.iter().filter(|page| is_right(page)).count(),
            wrong_versions: pages.iter().filter(blames_wrongly).count(),
            delays_s,
        }
    }

    fn add(&mut self, other: &Self) {
        self.causes += other.causes;
        self.paged += other.paged;
        self.pages += other.pages;
        self.nameable_pages += other.nameable_pages;
        self.named_right += other.named_right;
        self.named_exactly += other.named_exactly;
        self.wrong_versions += other.wrong_versions;
        self.delays_s.extend(&other.delays_s);
    }

    fn is_faultless(&self) -> bool {
        self.paged == self.causes
            && self.pages == self.causes
            && self.named_right == self.nameable_pages
            && self.wrong_versions == 0
    }

    pub fn pages_per_cause(&self) -> f64 {
        self.pages as f64 / self.paged.max(1) as f64
    }

    /// A cause without a page counts as the slowest. Returns `None` if most causes got none.
    fn median_delay_s(&self) -> Option<u64> {
        let mut delays_s = self.delays_s.clone();
        delays_s.sort_unstable();
        delays_s.get(self.causes / 2).copied()
    }
}

impl OutageScore {
    fn is_timely(&self) -> bool {
        let max_delay_s = match (self.kind, self.extent) {
            // The third crash comes after four minutes, and a budget takes time to burn.
            (OutageKind::Flapping | OutageKind::AfterMaintenance, _) => 360,
            (_, Extent::Half) => 150,
            (_, Extent::All) => 90,
        };
        self.median_delay_s
            .is_some_and(|delay_s| delay_s <= max_delay_s)
    }
}

impl IncidentBenchReport {
    pub(crate) fn new(
        options: IncidentBenchOptions,
        ordinary: &[OrdinaryRun],
        outages: &[Outage],
        results: &[PagerLog],
    ) -> Self {
        let mut report = Self {
            seed: options.seed,
            fleet_days: (options.fleets * options.hours) as f64 / 24.0,
            false_pages: 0,
            false_warnings: 0,
            lost_pages: 0,
            outages: Vec::new(),
            total: PageScore::default(),
            meets_goals: false,
            faults: Vec::new(),
        };
        for run in ordinary {
            report.add_ordinary(run);
            report.add_lost_pages(run.seed, &run.log);
        }
        for (outage, log) in outages.iter().zip(results) {
            report.add_outage(outage, &log.pages);
            report.add_lost_pages(outage.fleet.seed, log);
        }
        for row in &mut report.outages {
            row.median_delay_s = row.score.median_delay_s();
        }
        let total = &report.total;
        report.meets_goals = report.lost_pages == 0
            && report.false_pages_in_30_days() <= MAX_PAGES_IN_30_DAYS
            && report.false_warnings_a_day() <= MAX_WARNINGS_A_DAY
            && report.outages.iter().all(OutageScore::is_timely)
            && report.lowest_paged_percent() >= MIN_PAGED_PERCENT
            && total.pages_per_cause() <= MAX_PAGES_PER_CAUSE
            && percent(total.named_right, total.nameable_pages) >= MIN_NAMED_PERCENT
            && percent(total.wrong_versions, total.pages) <= MAX_WRONG_VERSION_PERCENT;
        report
    }

    fn add_lost_pages(&mut self, seed: u64, log: &PagerLog) {
        self.lost_pages += log.lost.len();
        self.faults
            .extend(log.lost.iter().map(|lost| format!("fleet {seed}: {lost}")));
    }

    fn add_ordinary(&mut self, run: &OrdinaryRun) {
        for page in &run.log.pages {
            if page.severity == IncidentSeverity::Critical {
                self.false_pages += 1;
            } else {
                self.false_warnings += 1;
            }
            let severity = page.severity.name();
            self.faults.push(format!(
                "fleet {} at {}: {severity}: {}",
                run.seed, page.time_ms, page.summary
            ));
        }
    }

    fn add_outage(&mut self, outage: &Outage, pages: &[Page]) {
        let score = PageScore::of(outage, pages);
        if !score.is_faultless() {
            let pages = pages.iter().map(|page| {
                let delay_s = (page.time_ms - outage.period.start) / 1_000;
                format!("after {delay_s} s: {}", page.summary)
            });
            self.faults.push(format!(
                "{:?} ({:?}) in fleet {} ({:?}): {:?}",
                outage.kind,
                outage.extent,
                outage.fleet.seed,
                outage.fleet.gateway,
                pages.collect::<Vec<_>>()
            ));
        }
        self.total.add(&score);
        match self.outages.last_mut() {
            Some(row) if row.kind == outage.kind && row.extent == outage.extent => {
                row.score.add(&score)
            }
            _ => self.outages.push(OutageScore {
                kind: outage.kind,
                extent: outage.extent,
                score,
                median_delay_s: None,
            }),
        }
    }

    /// The share of paged outages, of both extents, for the kind with the fewest.
    pub fn lowest_paged_percent(&self) -> f64 {
        let kinds = self
            .outages
            .chunk_by(|first, second| first.kind == second.kind);
        let shares = kinds.map(|rows| {
            let mut sum = PageScore::default();
            rows.iter().for_each(|row| sum.add(&row.score));
            percent(sum.paged, sum.causes)
        });
        shares.fold(100.0, f64::min)
    }

    fn false_pages_in_30_days(&self) -> f64 {
        30.0 * self.false_pages as f64 / self.fleet_days
    }

    fn false_warnings_a_day(&self) -> f64 {
        self.false_warnings as f64 / self.fleet_days
    }
}

impl fmt::Display for IncidentBenchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Ordinary life, {:.0} fleet-days from seed {}",
            self.fleet_days, self.seed
        )?;
        let pages = self.false_pages_in_30_days();
        writeln!(
            f,
            "  critical pages: {}, or {pages:.2} in 30 fleet-days (goal: {MAX_PAGES_IN_30_DAYS})",
            self.false_pages
        )?;
        let warnings = self.false_warnings_a_day();
        writeln!(
            f,
            "  warnings: {}, or {warnings:.2} a fleet-day (goal: {MAX_WARNINGS_A_DAY})",
            self.false_warnings
        )?;
        writeln!(
            f,
            "\noutage                     causes    paged  median s  pages each    named  exactly  wrong version"
        )?;
        for row in &self.outages {
            write_row(f, &format!("{:?}, {:?}", row.kind, row.extent), &row.score)?;
        }
        write_row(f, "all", &self.total)?;
        writeln!(f, "Lost pages: {} (goal: 0)", self.lost_pages)?;
        writeln!(
            f,
            "Goals: {MIN_PAGED_PERCENT} % of each kind paged, within 150 s for half and 90 s for all (360 s for flapping and after maintenance); {MAX_PAGES_PER_CAUSE} pages each, {MIN_NAMED_PERCENT} % named, {MAX_WRONG_VERSION_PERCENT} % wrong: {}",
            if self.meets_goals { "met" } else { "missed" }
        )
    }
}

fn write_row(f: &mut fmt::Formatter<'_>, name: &str, score: &PageScore) -> fmt::Result {
    let delay = score
        .median_delay_s()
        .map_or("-".into(), |delay_s| delay_s.to_string());
    let [named, exactly] =
        [score.named_right, score.named_exactly].map(|count| match score.nameable_pages {
            0 => "-".into(),
            pages => format!("{:.1} %", percent(count, pages)),
        });
    writeln!(
        f,
        "{name:<26} {:>6} {:>6.1} % {delay:>9} {:>11.2} {named:>8} {exactly:>8} {:>12.1} %",
        score.causes,
        percent(score.paged, score.causes),
        score.pages_per_cause(),
        percent(score.wrong_versions, score.pages)
    )
}
