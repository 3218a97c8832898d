//! `leasehold driver`: one placement driver of a cluster of real processes.

use std::time::Duration;

use clap::Args;
use leasehold_daemon::DaemonError;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::init::{InitRequest, find_cluster};
use leasehold_daemon::node_client::NodeDirectory;
use leasehold_daemon::node_client::poller::{PollingConfig, StatisticsPoller};
use leasehold_daemon::state_machine::StateMachine;
use leasehold_exchange::packet::{BINARY_STATISTICS_VERSION, VersionRange};
use leasehold_format::model::identity::ClusterId;
use leasehold_metadata::catalog::record::ClusterKind;
use leasehold_metadata::catalog::setting::{Key, Scope};
use leasehold_scenario::key_named;
use leasehold_scenario::settings::Origin;

use crate::args::ProtocolArgs;
use crate::args::given::Given;
use crate::generation::GenerationArgs;
use crate::output::{CommandError, counted, print_message, warn};
use crate::service::{ServiceArgs, check_real_settings};
use crate::start::Start;
use crate::start::init::initialize;

const REAL_TIME: Speed = Speed::Times(1.0);

/// Run one placement driver of a cluster of real processes
///
/// The driver grants and renews the leases of the nodes that connect to it (see `leasehold node`).
/// With etcd, any number of drivers can run: one is active, and a standby takes over if it fails or
/// reaches fewer nodes. On sled there is one driver. Each driver serves the dashboard.
///
/// Tables, nodes and settings are kept in the store. On a store without a cluster the driver waits for
/// `leasehold init`; only --store memory needs none. A given setting changes the stored one for all drivers.
/// The clocks of all machines must agree within --max-skew.
#[derive(Debug, Args)]
#[command(mut_arg("longest_lease", |flag| {
    let help = "With --store memory and --cluster-id: the longest --lease-interval that the lost cluster has had. With a value that is too low, partitions can have two servers [default: 2m, the longest possible]";
    flag.requires("cluster_id").hide_short_help(true).help(help)
}))]
#[command(after_help = "Examples:
  leasehold driver                           the only driver, on sled
  leasehold driver --config leasehold.toml   settings from a file
  leasehold driver --store etcd://10.0.0.1,10.0.0.2,10.0.0.3/prod \\
      --listen 0.0.0.0:7117 --token-file token

Environment: RUST_LOG is the log filter if --log is not given. NO_COLOR disables
colours in log lines.")]
pub(crate) struct DriverArgs {
    /// End after this time, for example 90s or 1h [default: never]
    #[arg(long = "for", value_name = "DURATION", value_parser = humantime::parse_duration)]
    run_for: Option<Duration>,

    /// Fail if the store has a cluster with another id. With --store memory, begin a new generation of this
    /// cluster, so that its nodes follow the driver after a restart
    #[arg(long, hide_short_help = true, value_name = "ID")]
    cluster_id: Option<ClusterId>,
    #[command(flatten)]
    generation: GenerationArgs,
    #[command(flatten)]
    protocol: ProtocolArgs,

    #[command(flatten)]
    service: ServiceArgs,
}

impl DriverArgs {
    pub(crate) fn run(self, given: &Given) -> Result<(), CommandError> {
        let live = self.service.log.start()?;
        check_real_settings(given)?;
        let is_in_memory = self.service.store.name() == "memory";
        if self.generation.longest_lease.is_some() && !is_in_memory {
            return Err(CommandError::Usage("a driver takes --longest-lease only with --store memory\nOtherwise give it to `leasehold restore` or `leasehold init`".to_owned()));
        }
        let mut given = given.clone();
        if !is_in_memory {
            remove_size(&mut given)?;
        }
        let mut context = self.service.prepare(&given, REAL_TIME, live)?;
        context.access.allow_nodes = true;
        let _instance_file = self.service.write_instance_file(&context.url)?;
        if is_in_memory {
            let request = InitRequest {
                settings: given.settings.values(),
                cluster_id: self.cluster_id,
                old_drivers_stopped: true,
                longest_lease_ms: self.generation.longest_lease,
                change_cluster: false,
            };
            if let Some(wait_ms) = initialize(&request, &context.store)?.wait_ms {
                print_message(&self.generation.describe_wait(wait_ms));
            }
        }
        match find_cluster(&*context.store.store) {
            // Another driver may repair a shared record.
            Err(error)
                if matches!(error, DaemonError::Identity(_))
                    || (context.store.is_shared && matches!(error, DaemonError::Record(_))) =>
            {
                print_message(&format!("listening on {}", context.url));
                warn(format!(
                    "the driver waits, because {error}. Its store is {}",
                    context.store_kind
                ));
                if !context.wait_for_cluster(error.to_string(), self.run_for)? {
                    return Ok(());
                }
            }
            result => result?,
        }
        given
            .settings
            .set("operation", serde_json::json!([]), Origin::Flag)?;
        let mut start =
            self.service
                .start(&context, &given, ClusterKind::Real, false, |start| {
                    self.check_id(start)
                })?;
        let cluster = start.catalog.record().identity.id;
        let exchange = &mut start.scenario.exchange;
        let versions = self.protocol.versions(VersionRange {
            min: exchange.min_version,
            max: exchange.max_version,
        });
        exchange.min_version = versions.min;
        exchange.max_version = versions.max;
        let is_new_cluster = is_in_memory && self.cluster_id.is_none();
        let recovered = start.into_driver(
            self.protocol.host(),
            context.store.is_shared,
            is_new_cluster,
        );
        let catalog = recovered.machine.catalog();
        let settings = catalog.settings();
        let groups = counted(catalog.tables().group_count(), "lease");
        let format = settings.store.format;
        let layout = settings.store.layout.name();
        let url = &context.url;
        print_message(&format!(
            "cluster {cluster}\ndriver for {groups}, {format}, layout {layout}\nlistening on {url}"
        ));
        if catalog.members().names().is_empty() {
            let flags = self.service.access.node_flags();
            print_message(&format!(
                "waiting for nodes; start each with:\n  leasehold node --name NAME --driver {url}{flags}"
            ));
        }

        let polling = PollingConfig {
            use_binary: versions.max >= BINARY_STATISTICS_VERSION,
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

    fn check_id(&self, start: &Start) -> Result<(), CommandError> {
        let stored = start.catalog.record().identity.id;
        match self.cluster_id.filter(|id| *id != stored) {
            Some(id) => Err(CommandError::Usage(format!(
                "the store has cluster {stored}, not {id}: check --store, --data and --cluster-id"
            ))),
            None => Ok(()),
        }
    }
}

/// Refuses flags for the size of the cluster. Ignores such keys of a file, which `init` may read too.
fn remove_size(given: &mut Given) -> Result<(), CommandError> {
    let is_size = |key: &Key| key.scope == Scope::Shape || key.name == "seed";
    if let Some((name, value)) = given
        .flags
        .iter()
        .find(|(name, _)| key_named(name).is_some_and(is_size))
    {
        return Err(CommandError::Usage(format!(
            "a driver takes --{name} only with --store memory: create the cluster with `leasehold init --{name} {value}`, and remove the flag here"
        )));
    }
    given.settings.remove(is_size);
    Ok(())
}
