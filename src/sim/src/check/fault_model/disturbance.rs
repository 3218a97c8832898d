//! [`Disturbance`]: until when faults may have affected a part of the cluster.

use leasehold_format::model::time::Micros;

/// The combined effect of all faults so far on one part of the cluster.
#[derive(Debug, Default)]
pub(super) struct Disturbance {
    end: Micros,
}

impl Disturbance {
    /// The time at which the last effect ends. It can be in the future.
    pub(super) fn end(&self) -> Micros {
        self.end
    }

    pub(super) fn extend(&mut self, until: Micros) {
        self.end = self.end.max(until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_fault_does_not_end_a_longer_one() {
        let mut disturbance = Disturbance::default();
        disturbance.extend(20);
        disturbance.extend(10);
        assert_eq!(disturbance.end(), 20);
    }
}
