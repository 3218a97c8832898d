//! Entry point of the `leasehold` program.

macro_rules! built_in {
    ($($name:literal)*) => {
        /// Names and TOML texts of the built-in scenarios: the files in `sims/`, which belong to
        /// this package.
        const SCENARIOS: &[(&str, &str)] = &[
            $(($name, include_str!(concat!("../sims/", $name, ".toml"))),)*
        ];
    };
}

built_in! {
    "steady"
    "table-churn"
    "rolling-restart"
    "handover"
    "failover"
    "hot-spot"
    "day"
    "month"
    "swarm"
    "one-fault"
    "incidents"
    "balance"
    "beyond-skew"
    "clock-step"
    "compaction-lag"
    "cut-off-holder"
    "exchange"
    "flapping-node"
    "late-offer"
    "lockstep-renewals"
    "lost-ack"
    "one-fast-clock"
    "restart-storm"
    "slow-store"
    "store-stall"
    "thundering-herd"
    "two-drivers"
    "unreachable-node"
    "upgrade"
    "watch-lag"
    "zone-loss"
}

fn main() -> std::process::ExitCode {
    leasehold_cli::main(env!("LEASEHOLD_COMMIT"), SCENARIOS)
}
