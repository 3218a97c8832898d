//! Remembers until when faults may have affected one part of the cluster.
//!
//! `FaultModel` has one [`Disturbance`] for the active driver's access to the store, and one for
//! the reports of the nodes. Checks of what a driver records or counts are strict only after these
//! have ended.

use leasehold_format::model::time::ClusterTime;

/// The time until which the faults so far may affect one part of the cluster, such as the reports
/// of the nodes.
#[derive(Debug, Default)]
pub(super) struct Disturbance {
    end: ClusterTime,
}

impl Disturbance {
    /// The time after which no fault so far has an effect. It can be in the future, because an
    /// effect can outlast its fault.
    pub(super) fn end(&self) -> ClusterTime {
        self.end
    }

    pub(super) fn extend(&mut self, until: ClusterTime) {
        self.end = self.end.max(until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_fault_does_not_end_a_longer_one() {
        let mut disturbance = Disturbance::default();
        disturbance.extend(ClusterTime::from_micros(20));
        disturbance.extend(ClusterTime::from_micros(10));
        assert_eq!(disturbance.end(), ClusterTime::from_micros(20));
    }
}
