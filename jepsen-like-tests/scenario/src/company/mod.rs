//! An installation of the size of a company: two fleets, five teams, 152 endpoints and 40 API keys,
//! with traffic and with changes that wait for their review. All names are invented.

mod history;
mod model;
mod traffic;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::task::JoinSet;

use crate::backend::SampleBackend;
use crate::managers::write_private;
use crate::options::{GatewayKind, ScenarioOptions};
use crate::scenario::{DASHBOARD_PORT, shut_down};
use crate::scenario_cluster::ScenarioCluster;
use crate::steps::{form_group, join};
pub use history::REMOVED_PATH;
use model::TEAMS;
pub use model::{PRODUCTION, STAGING};
use traffic::Clients;

/// The token of a member of the team `orders`, who may also review its changes.
pub const MEMBER: &str = "maria.lindqvist";
pub const OPERATOR: &str = "samuel.okafor";
pub const VIEWER: &str = "support-desk";
/// The team whose service fails in the outage.
pub const FAILING_TEAM: &str = "payments";

const PRODUCTION_REQUESTS_PER_S: u32 = 60;
const STAGING_REQUESTS_PER_S: u32 = 5;
const OUTAGE_FILE: &str = "outage";
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Dropping it kills all processes.
pub struct Company {
    pub cluster: ScenarioCluster,
    /// One for each team.
    services: Vec<SampleBackend>,
    identity: SampleBackend,
    clients: JoinSet<()>,
}

impl Company {
    /// Chooses ports and starts the backends. The last node is going to be staging's.
    ///
    /// # Errors
    /// The options do not suit a company, or the directory or the ports are not free.
    pub async fn prepare(options: ScenarioOptions, dashboard_port: Option<u16>) -> Result<Self> {
        ensure!(
            options.nodes >= 3,
            "the company needs three nodes: one in staging, and a canary and another in production"
        );
        ensure!(
            options.gateway == GatewayKind::Embedded,
            "the company's API keys need --gateway embedded"
        );
        let mut services = Vec::new();
        for (index, port) in crate::ports::reserve_many(TEAMS.len())?
            .into_iter()
            .enumerate()
        {
            let latency = Duration::from_millis(4 + 9 * index as u64);
            services.push(SampleBackend::start_service(port, latency).await?);
        }
        let port = crate::ports::reserve_many(1)?[0];
        Ok(Self {
            cluster: ScenarioCluster::prepare(options, dashboard_port).await?,
            services,
            identity: SampleBackend::start_service(port, Duration::ZERO).await?,
            clients: JoinSet::new(),
        })
    }

    /// # Errors
    /// A process does not start, or a command fails.
    pub async fn start(&mut self, print_line: &mut dyn FnMut(&str)) -> Result<()> {
        print_line("Three managers form a group, and nodes join staging and production ...");
        form_group::run(&mut self.cluster).await?;
        write_private(&self.token_file("admin"), self.cluster.api.token())?;
        write_private(&self.cluster.options.dir.join("profiles.yml"), "")?;
        self.start_nodes().await?;

        print_line("Five teams publish their endpoints, and 40 customers get API keys ...");
        let customers = model::customers();
        self.publish_first_versions(&customers).await?;
        let clients = Clients::new(customers)?;
        let mut production =
            Vec::from_iter(self.cluster.nodes.iter().map(|node| node.target.address));
        let staging = production.split_off(production.len() - 1);
        clients.call_each_endpoint(production[0]).await?;
        self.clients
            .spawn(clients.clone().run(production, PRODUCTION_REQUESTS_PER_S));
        self.clients
            .spawn(clients.run(staging, STAGING_REQUESTS_PER_S));

        print_line("Production gets a policy, and two changes wait for their review ...");
        self.publish_later_changes().await
    }

    async fn start_nodes(&mut self) -> Result<()> {
        let count = self.cluster.options.nodes;
        self.cluster.install_license(count + 2).await?;
        for (fleet, nodes) in [(PRODUCTION, count - 1), (STAGING, 1)] {
            self.administer(&format!("fleets create {fleet} --gateway embedded"))
                .await?;
            let token = self
                .administer(&format!("token create-join --fleet {fleet} --uses {nodes}"))
                .await?;
            let token_file = self.token_file(&format!("join-{fleet}"));
            write_private(&token_file, &token)?;
            for number in 1..=nodes {
                let index = self.cluster.nodes.len();
                let name = format!("gateway-{fleet}-{number}");
                let mut node = self.cluster.prepare_named_node(index, name, &token_file)?;
                node.start()?;
                self.cluster.nodes.push(node);
            }
        }
        join::wait_until_active(&mut self.cluster).await
    }

    /// The address of the dashboard and the API.
    pub fn url(&self) -> String {
        format!("http://{}", self.cluster.managers[0].http)
    }

    /// The address of the service of [`FAILING_TEAM`].
    pub fn failing_host(&self) -> SocketAddr {
        self.failing_service().address()
    }

    pub fn set_outage(&self, is_failing: bool) {
        self.failing_service().set_failing(is_failing);
    }

    fn failing_service(&self) -> &SampleBackend {
        let index = TEAMS.iter().position(|team| team.name == FAILING_TEAM);
        &self.services[index.unwrap_or_default()]
    }

    fn guide(&self) -> Result<String> {
        let dir = self.cluster.options.dir.display();
        let token = |name| {
            std::fs::read_to_string(self.token_file(name)).map(|text| text.trim().to_owned())
        };
        let client = self.cluster.options.bin_dir.join("krakendctl");
        let lines = [
            format!("Dashboard    {}/", self.url()),
            format!("Admin        {}", token("admin")?),
            format!("Team orders  {}", token(MEMBER)?),
            format!("Viewer       {}", token(VIEWER)?),
            String::new(),
            "To try, in another terminal:".into(),
            format!(
                "  export KRAKEND_CM_SERVER={} KRAKEND_CM_FLEET={PRODUCTION}",
                self.url()
            ),
            format!(
                "  export KRAKEND_CM_TOKEN_FILE={}",
                self.token_file("admin").display()
            ),
            format!("  alias krakendctl={}", client.display()),
            "  krakendctl endpoints --unused".into(),
            "  krakendctl api-keys --order requests --limit 5".into(),
            "  krakendctl queue".into(),
            format!(
                "  touch {dir}/{OUTAGE_FILE}     # the service of {FAILING_TEAM} fails until you remove the file"
            ),
            String::new(),
            "An outage in the first minutes is blamed on the versions that have just arrived."
                .into(),
            format!("Ctrl-C ends all of it. Files and logs: {dir}"),
        ];
        Ok(lines.map(|line| format!("\n  {line}")).concat() + "\n")
    }

    async fn run_demo(&mut self, print_line: &mut dyn FnMut(&str)) -> Result<()> {
        self.start(print_line).await?;
        print_line(&self.guide()?);
        loop {
            self.set_outage(self.cluster.options.dir.join(OUTAGE_FILE).exists());
            tokio::time::sleep(OUTAGE_POLL_INTERVAL).await;
        }
    }
}

/// Starts the company, and leaves it running for the user until `shutdown` completes.
///
/// # Errors
/// Part of it fails to start.
pub async fn run_company(
    options: ScenarioOptions,
    print_line: &mut dyn FnMut(&str),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let mut company = Company::prepare(options, Some(DASHBOARD_PORT)).await?;
    tokio::select! {
        () = shutdown => {}
        result = company.run_demo(print_line) => result?,
    }
    print_line("Ending: traffic, nodes, managers.");
    company.clients.abort_all();
    shut_down(company.cluster).await;
    Ok(())
}
