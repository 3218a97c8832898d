//! Measures each strategy with each number of leases on etcd.

use crate::cli::live;
use crate::cli::output::{CommandError, counted, print_message, warn};
use crate::cli::store_bench::OutputFormat;
use crate::cli::store_bench::batch::{BatchStrategy, make_batch};
use crate::cli::store_bench::measurement::{Abort, RunLength, StopSignal};
use crate::cli::store_bench::report::{RenewalCost, Report, ResourceUsage, StrategyResult};
use crate::cli::store_bench::session::Session;
use crate::cli::store_bench::strategies::{EtcdLeaseStrategy, KeyStrategy, LeaseScope, Strategy};
use crate::daemon::clock::monotonic as now;
use crate::metastorage::etcd_options::EtcdOptions;

/// Measures all strategies with each number of leases. Prints the report, also a partial one after a
/// failure.
pub(crate) fn run(
    options: EtcdOptions,
    leases: &[u32],
    length: RunLength,
    format: OutputFormat,
) -> Result<(), CommandError> {
    let (runtime, signals) = live::start_runtime(2)?;
    runtime.block_on(async {
        let session = Session::connect(options, StopSignal::on_signals(signals)).await?;
        let report = Report::new(session.max_txn_ops);
        let mut bench = Bench {
            session,
            report,
            length,
        };
        let result = bench.measure_all(leases).await;
        let Bench {
            session, report, ..
        } = &mut bench;
        // Also after a failure or a signal.
        let cleaned = session.clean().await;
        session.progress.finish_and_clear();
        if let Err(Abort::Failed(why)) = cleaned {
            let left = String::from_utf8_lossy(&session.raw_etcd.with_prefix("")).into_owned();
            warn(format_args!(
                "can't remove all written keys ({why}): use `etcdctl del --prefix {left}`. The etcd \
                 leases expire within 30 minutes"
            ));
        }
        report.is_complete = result.is_ok();
        if report.is_complete || !report.is_empty() {
            report.print(format)?;
        }
        result.map_err(CommandError::from)
    })
}

struct Bench {
    session: Session,
    report: Report,
    length: RunLength,
}

impl Bench {
    async fn measure_all(&mut self, numbers_of_leases: &[u32]) -> Result<(), Abort> {
        for leases in numbers_of_leases {
            self.report.start_run(*leases);
            let batch = make_batch(*leases as usize);
            for strategy in BatchStrategy::all(&batch) {
                self.measure(*leases, strategy).await?;
            }
            self.measure(*leases, KeyStrategy::new(batch.clone()))
                .await?;
            for scope in [LeaseScope::Partition, LeaseScope::Holder] {
                let etcd_leases = EtcdLeaseStrategy::new(batch.clone(), scope);
                self.measure(*leases, etcd_leases).await?;
            }
        }
        Ok(())
    }

    /// Measures a strategy and adds the result to the report.
    async fn measure(&mut self, leases: u32, strategy: impl Strategy) -> Result<(), Abort> {
        let (id, name) = strategy.names();
        let subject = format!("{}, {name}", counted(leases.into(), "lease"));
        if self.session.progress.is_hidden() {
            print_message(&subject);
        }
        self.session.progress.set_prefix(subject);
        let cost = match self.renew_repeatedly(strategy).await {
            Ok(cost) => Ok(cost),
            Err(Abort::Unsupported(why)) => Err(why),
            Err(abort) => return Err(abort),
        };
        self.report.add(StrategyResult { id, name, cost });
        self.session.clean().await
    }

    async fn renew_repeatedly(
        &mut self,
        mut strategy: impl Strategy,
    ) -> Result<RenewalCost, Abort> {
        let session = &mut self.session;
        session.progress.set_message("preparing");
        strategy.prepare(session).await?;
        let before = ResourceUsage::before(session).await?;
        let sent_before = session.raw_etcd.traffic().sent();
        let min_renewals = self.length.min_renewals;
        let (mut times, mut requests) = (Vec::new(), 0);
        let begin = now();
        loop {
            session.stop.check()?;
            let renewal = now();
            requests += strategy.renew(session).await?;
            times.push(renewal.elapsed());
            session.show_position("renewal", times.len(), times.len().max(min_renewals));
            let sent = session.raw_etcd.traffic().sent() - sent_before;
            if self.length.is_reached(times.len(), begin, sent) {
                break;
            }
        }
        let after = ResourceUsage::after(session).await?;
        strategy.check(session).await?;
        Ok(RenewalCost::new(times, requests, before, after))
    }
}
