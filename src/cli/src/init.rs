//! `leasehold init`: creates a cluster of real processes.

use std::io::{
    IsTerminal, Write, {self},
};

use clap::Args;
use leasehold_daemon::clock::Speed;
use leasehold_daemon::init::{InitRequest, Initialized};
use leasehold_daemon::recovery;
use leasehold_driver::catalog::duration::millis_text;
use leasehold_driver::catalog::timings::Timings;
use leasehold_format::model::identity::ClusterId;

use crate::args::given::Given;
use crate::live;
use crate::output::{
    CommandError, Context, counted, {self},
};
use crate::query::SourceArgs;
use crate::service::{check_new_cluster, check_real_settings};
use crate::start::init::initialize;

/// Create a cluster for `leasehold driver` and `leasehold node`
///
/// Stores the tables and settings, and gives the cluster an id. Run it once: on a data directory, on
/// an etcd prefix, or with the --url of a driver that waits on an empty store.
///
/// If the store is lost and there is no backup, --cluster-id brings the cluster back in a new
/// generation. Give the size and the timings that it had. Its nodes may continue to run: the drivers
/// wait until their leases have expired.
#[derive(Debug, Args)]
#[command(
    mut_arg("url", |flag| flag.help("URL of a driver that waits for its cluster")),
    mut_arg("data", |flag| flag.help("Data directory of the driver")),
    mut_arg("store", |flag| flag.help("The etcd of the drivers: etcd://HOST:PORT,HOST:PORT/PREFIX")),
    after_help = "Examples:
  leasehold init --tables 40                    in ./leasehold-data
  leasehold init --tables 40 --nodes 5 --store etcd://10.0.0.1:2379/prod
  leasehold init --tables 40 --url http://127.0.0.1:7117
  leasehold init --change-cluster --replicas 5 --store etcd://10.0.0.1/prod

Exit codes: 0 if the cluster is stored, 1 if the store has one already or fails, 2 for wrong usage."
)]
pub(crate) struct Init {
    /// Bring the lost cluster with this id back. All its drivers must be stopped
    #[arg(long, value_name = "ID")]
    cluster_id: Option<ClusterId>,
    /// Confirm without a question that they are
    #[arg(long, short, requires = "cluster_id")]
    yes: bool,
    /// Change the stored cluster to the given size and settings. Prints what is created and dropped
    #[arg(long)]
    change_cluster: bool,
    #[command(flatten)]
    target: SourceArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Init {
    pub(crate) fn run(self, given: &Given) -> Result<(), CommandError> {
        live::abort_on_signal()?;
        check_real_settings(given)?;
        if !self.change_cluster {
            check_new_cluster(given)?;
        }
        if let Some(id) = self.cluster_id {
            confirm_drivers_stopped(id, &given.settings.to_scenario()?.timings, self.yes)?;
        }
        let request = InitRequest {
            settings: given.settings.values(),
            cluster_id: self.cluster_id,
            old_drivers_stopped: true,
            change_cluster: self.change_cluster,
        };
        let (cluster, place): (Initialized, _) = match self.target.running_instance()? {
            Some(driver) => (
                driver.post("/v1/init", &request)?,
                format!("the store of {}", driver.url()),
            ),
            None => {
                let kind = self.target.store_kind()?;
                (
                    initialize(&request, &recovery::open(&kind, Speed::Times(1.0))?)?,
                    kind.to_string(),
                )
            }
        };
        if std::env::var("LEASEHOLD_CLUSTER_ID")
            .is_ok_and(|id| !id.is_empty() && id.parse() != Ok(cluster.cluster_id))
        {
            output::warn(
                "LEASEHOLD_CLUSTER_ID has another id than this cluster: change it for drivers and nodes",
            );
        }
        if self.json {
            return output::print_json(&serde_json::json!(cluster));
        }
        cluster
            .notes
            .iter()
            .for_each(|note| output::print_message(note));
        output::print(&format!(
            "cluster {}, generation {}\n{} with {} each, for {}\nstored in {place}\n",
            cluster.cluster_id,
            cluster.generation,
            counted(cluster.groups, "partition"),
            counted(cluster.replicas.into(), "replica"),
            counted(cluster.nodes, "node")
        ))
    }
}

/// Asks on the terminal whether the drivers of a cluster are stopped, unless `--yes` has confirmed it.
pub(crate) fn confirm_drivers_stopped(
    id: ClusterId,
    timings: &Timings,
    is_confirmed: bool,
) -> Result<(), CommandError> {
    let [interval, skew] = [timings.lease_interval_ms, timings.max_skew_ms].map(millis_text);
    let _ = writeln!(
        io::stderr(),
        "The drivers will wait for old leases of {interval}, with a clock skew of {skew}.\nIf these were longer last, start them with that --lease-interval and --max-skew."
    );
    if is_confirmed {
        return Ok(());
    }
    let risk = format!(
        "this begins a new generation of cluster {id}\nIf one of its old drivers still runs, partitions can have two servers."
    );
    if !io::stdin().is_terminal() {
        return Err(CommandError::Usage(format!(
            "{risk}\nStop them all, and confirm that with --yes. Nothing was changed."
        )));
    }
    let _ = write!(io::stderr(), "{risk}\nAre they all stopped? [y/N] ");
    let mut answer = String::new();
    io::stdin()
        .read_line(&mut answer)
        .context("standard input")?;
    match &*answer.trim().to_lowercase() {
        "y" | "yes" => Ok(()),
        _ => Err(CommandError::Failed(
            "not confirmed; nothing was changed".to_owned(),
        )),
    }
}
