//! `leasehold driver`: one placement driver of a cluster of real processes.

use std::time::Duration;

use clap::Args;

use crate::cli::args::ProtocolArgs;
use crate::cli::args::given::Given;
use crate::cli::output::{CommandError, counted, print_message};
use crate::cli::service::{ServiceArgs, to_scenario};
use crate::exchange::packet::{BINARY_STATISTICS_VERSION, VersionRange};
use crate::runtime::clock::Speed;
use crate::runtime::node_client::NodeDirectory;
use crate::runtime::node_client::poller::{PollingConfig, StatisticsPoller};
use crate::runtime::recovery::{self, Overrides};
use crate::runtime::state_machine::StateMachine;
use crate::runtime::{DaemonError, registration};
use crate::sim::settings::Origin;

const REAL_TIME: Speed = Speed::Times(1.0);

/// Run one placement driver of a cluster of real processes
///
/// The driver grants and renews the leases of the nodes that connect to it (see `leasehold node`).
/// With etcd, any number of drivers can run: one is active, and a standby takes over if it fails or
/// reaches fewer nodes. On sled there is one driver. Each driver serves the dashboard.
///
/// Tables, node names and settings are kept in the store. The first driver creates them; later
/// ones need no settings. The clocks of all machines must agree within --max-skew.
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
        let scenario = given.settings.to_scenario()?;
        scenario
            .validate_for_several_processes()
            .map_err(|error| given.error(error))?;
        if let Some(operation) = scenario.operations.first() {
            return Err(CommandError::Usage(format!(
                "`{operation}` needs a simulated cluster: remove the operations, or use `leasehold run`"
            )));
        }
        if scenario.load.requests > 0 {
            return Err(CommandError::Usage("`requests` needs a simulated cluster: send requests to the nodes, or use `leasehold run`".to_owned()));
        }
        let mut context = self.service.prepare(given, REAL_TIME, live)?;
        context.access.allow_nodes = true;
        registration::read_unused(&*context.store.store, &context.url, &context.access.tls)?;

        let mut given_settings = given.settings.clone();
        given_settings.set("operation", serde_json::json!([]), Origin::Flag)?;
        let (recovered, notes) = loop {
            let (settings, notes) = context.settings(&given_settings)?;
            let mut scenario = to_scenario(&settings)?;
            let exchange = &mut scenario.exchange;
            let versions = self.protocol.versions(VersionRange {
                min: exchange.min_version,
                max: exchange.max_version,
            });
            (exchange.min_version, exchange.max_version) = (versions.min, versions.max);
            let overrides = Overrides {
                settings,
                change_cluster: self.service.change_cluster,
                new_ids: false,
            };
            match recovery::recover_driver(
                &context.store,
                scenario,
                overrides,
                self.protocol.host(),
                &context.command_queue,
            ) {
                Ok(Some((recovered, changes))) => {
                    let changes = (!changes.is_empty())
                        .then(|| format!("change of the stored cluster: {}", changes.join(", ")));
                    break (recovered, changes.into_iter().chain(notes));
                }
                // Another driver has started at the same time.
                Ok(None) => {}
                Err(DaemonError::Scenario(error)) => return Err(given.error(error)),
                Err(error) => return Err(error.into()),
            }
        };
        notes.for_each(|note| print_message(&note));
        let _instance_file = self.service.write_instance_file(&context.url)?;
        let settings = recovered.machine.scenario();
        let groups = counted(recovered.machine.catalog().group_count(), "lease");
        let (format, layout, url) = (
            settings.store.format,
            settings.store.layout.name(),
            &context.url,
        );
        print_message(&format!(
            "driver for {groups}, {format}, layout {layout}\nlistening on {url}"
        ));
        if recovered.metadata.nodes.is_empty() {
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
            context.access.token.as_deref(),
            &context.access.tls,
        );
        context
            .runtime
            .spawn(StatisticsPoller::new(nodes, context.command_queue.clone(), polling).run());
        context.run(event_loop, view)
    }
}
