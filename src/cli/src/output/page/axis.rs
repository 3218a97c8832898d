//! [`Axis`]: the scale of a chart in an HTML page.

use crate::output::decimal;

/// A linear axis that begins and ends at a tick.
pub(crate) struct Axis {
    from: f64,
    pub to: f64,
    /// The distance between two ticks: 1, 2 or 5 times a power of ten.
    step: f64,
}

impl Axis {
    /// An axis for values that are not negative. It begins at 0, unless the values would then be
    /// hard to tell apart. `None` without values.
    pub(crate) fn around(
        values: impl Iterator<Item = f64> + Clone,
        max_steps: f64,
    ) -> Option<Self> {
        let min = values.clone().reduce(f64::min)?;
        let max = values.fold(min, f64::max);
        // Values within a thousandth count as equal, because a larger scale would only show the
        // rounding of the forecast.
        let is_close = min > max / 2.0 && max - min > max / 1000.0;
        let start = if is_close { min } else { 0.0 };
        Some(Self::between(start, max, max_steps))
    }

    /// An axis that covers the values from `start` to `max`, in about `max_steps` steps or fewer.
    pub(crate) fn between(start: f64, max: f64, max_steps: f64) -> Self {
        let length = if max > 0.0 { max - start } else { 1.0 };
        let power = 10_f64.powf((length / max_steps).log10().floor());
        let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power);
        let step = steps
            .find(|step| step * max_steps >= length)
            .unwrap_or(10.0 * power);
        Self {
            from: (start / step).floor() * step,
            to: ((start + length) / step).ceil() * step,
            step,
        }
    }

    pub(crate) fn ticks(&self) -> impl Iterator<Item = f64> {
        let steps = ((self.to - self.from) / self.step).round() as u32;
        (0..=steps).map(|index| self.from + f64::from(index) * self.step)
    }

    /// Formats a tick in a unit of the given size, with as many decimals as tell it from the next
    /// one.
    pub(crate) fn label(&self, tick: f64, unit_size: f64, unit: &str) -> String {
        // The small addend keeps a step such as 0.1 from being taken for slightly less.
        let decimals = -((self.step / unit_size).log10() + 1e-9).floor();
        let number = decimal(tick / unit_size, decimals.max(0.0) as usize);
        format!("{number} {unit}")
    }

    /// The position of a value as a share of the axis, from 0 to 1.
    fn share(&self, value: f64) -> f64 {
        (value - self.from) / (self.to - self.from)
    }

    /// The position of a value in percent from the top, if the axis is as high as the chart.
    pub(crate) fn depth(&self, value: f64) -> f64 {
        100.0 - 100.0 * self.share(value)
    }

    /// The position of a value in percent of a chart. The ends of the axis are a little inside the
    /// chart, so that no point touches the label of a tick.
    pub(crate) fn percent(&self, value: f64) -> f64 {
        3.0 + 92.0 * self.share(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_begins_at_zero_unless_its_values_are_close() {
        for (values, expected) in [
            ([6.7, 31.7], "0 s, 20 s, 40 s"),
            ([6.7, 6.7], "0 s, 5 s, 10 s"),
            ([6.71, 6.99], "6.7 s, 6.8 s, 6.9 s, 7.0 s"),
            ([6.701, 6.712], "6.700 s, 6.705 s, 6.710 s, 6.715 s"),
            ([0.2, 0.55], "0.0 s, 0.2 s, 0.4 s, 0.6 s"),
            ([0.0, 0.0], "0.0 s, 0.5 s, 1.0 s"),
        ] {
            let axis = Axis::around(values.into_iter(), 3.0).unwrap();
            let labels: Vec<_> = axis
                .ticks()
                .map(|tick| axis.label(tick, 1.0, "s"))
                .collect();
            assert_eq!(labels.join(", "), expected);
        }
    }
}
