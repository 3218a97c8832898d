//! [`Disturbance`]: until when faults may have affected a part of the cluster.

use leasehold_format::model::time::ClusterTime;

/// The combined effect of all faults so far on one part of the cluster.
#[derive(Debug, Default)]
pub(super) struct Disturbance {
    end: ClusterTime,
}

impl Disturbance {
    /// The time at which the last effect ends. It can be in the future.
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
