//! `leasehold driver`: one placement driver of a cluster of real processes.

use std::time::Duration;

use clap::Args;

use crate::catalog::record::ClusterKind;
use crate::cli::args::ProtocolArgs;
use crate::cli::args::given::Given;
use crate::cli::output::{CommandError, counted, print_message};
use crate::cli::service::ServiceArgs;
use crate::exchange::packet::{BINARY_STATISTICS_VERSION, VersionRange};
use crate::runtime::clock::Speed;
use crate::runtime::node_client::NodeDirectory;
use crate::runtime::node_client::poller::{PollingConfig, StatisticsPoller};
use crate::runtime::state_machine::StateMachine;
use crate::sim::settings::Origin;

const REAL_TIME: Speed = Speed::Times(1.0);

/// Run one placement driver of a cluster of real processes
///
/// The driver grants and renews the leases of the nodes that connect to it (see `leasehold node`).
/// With etcd, any number of drivers can run: one is active, and a standby takes over if it fails or
/// reaches fewer nodes. On sled there is one driver. Each driver serves the dashboard.
///
/// Tables, node names and settings are kept in the store. The first driver creates them; later
/// ones need no settings. A given setting changes the stored one for all drivers.
/// The clocks of all machines must agree within --max-skew.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  leasehold driver --tables 40               the only driver, on sled
  leasehold driver --config leasehold.toml   settings from a file
  leasehold driver --store etcd://10.0.0.1,10.0.0.2,10.0.0.3/prod \\
      --listen 0.0.0.0:7117 --token-file token

Environment: RUST_LOG is the log filter if --log is not given. NO_COLOR disables
colours in log lines.")]
pub(crate) struct Driver {
    /// End after this time, for example 90s or 1h [default: never]
    #[arg(long = "for", value_name = "DURATION", value_parser = humantime::parse_duration)]
    run_for: Option<Duration>,

    #[command(flatten)]
    protocol: ProtocolArgs,

    #[command(flatten)]
    service: ServiceArgs,
}

impl Driver {
    pub(crate) fn run(self, given: &Given) -> Result<(), CommandError> {
        let live = self.service.log.start()?;
        if given.scenario.is_some() {
            return Err(CommandError::Usage(
                "`scenario` needs a simulated cluster: remove it, or use `leasehold run`"
                    .to_owned(),
            ));
        }
        let scenario = given.settings.to_scenario()?;
        scenario
            .validate_for_several_processes()
            .map_err(|error| given.error(error))?;
        let mut context = self.service.prepare(given, REAL_TIME, live)?;
        context.access.allow_nodes = true;
        let mut given = given.clone();
        given
            .settings
            .set("operation", serde_json::json!([]), Origin::Flag)?;
        let mut start = self
            .service
            .start(&context, &given, ClusterKind::Real, |_| Ok(()))?;
        let exchange = &mut start.scenario.exchange;
        let versions = self.protocol.versions(VersionRange {
            min: exchange.min_version,
            max: exchange.max_version,
        });
        (exchange.min_version, exchange.max_version) = (versions.min, versions.max);
        let recovered = start.into_driver(self.protocol.host(), context.store.is_shared);
        let _instance_file = self.service.write_instance_file(&context.url)?;
        let settings = recovered.machine.scenario();
        let groups = counted(recovered.machine.catalog().tables().group_count(), "lease");
        let (format, layout, url) = (
            settings.store.format,
            settings.store.layout.name(),
            &context.url,
        );
        print_message(&format!(
            "driver for {groups}, {format}, layout {layout}\nlistening on {url}"
        ));
        if settings.node_names.is_empty() {
            let nodes = counted(settings.cluster.nodes.into(), "node");
            let flags = self.service.access.node_flags();
            print_message(&format!(
                "waiting for {nodes}; start each with:\n  leasehold node --name NAME --driver {url}{flags}"
            ));
        }

        let polling = PollingConfig {
            use_binary: settings.exchange.max_version >= BINARY_STATISTICS_VERSION,
            ..PollingConfig::default()
        };
        let (event_loop, view) =
            self.service
                .event_loop(&context, recovered, "driver", REAL_TIME, self.run_for)?;
        let nodes = NodeDirectory::new(
            view.clone(),
            context.access.token.as_ref(),
            &context.access.tls,
        );
        context
            .runtime
            .spawn(StatisticsPoller::new(nodes, context.command_queue.clone(), polling).run());
        context.run(event_loop, view)
    }
}
