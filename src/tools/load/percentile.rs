//! Decides whether a percentile rests on enough samples.

/// The fewest samples that must be above a percentile. With fewer, a single stall decides it.
pub const SAMPLES_ABOVE_MIN: u32 = 10;
/// The sign in front of a percentile that rests on too few samples.
pub const MARK: &str = "~";

/// Returns the number of samples that a quantile needs: 20 for the median, and 1,000 for p99. The maximum needs one.
pub fn samples_min(quantile: f64) -> u64 {
    if quantile >= 1.0 {
        return 1;
    }
    (f64::from(SAMPLES_ABOVE_MIN) / (1.0 - quantile)).round() as u64
}

/// Returns whether `samples` are enough for a quantile.
pub fn has_enough_samples(quantile: f64, samples: u64) -> bool {
    samples >= samples_min(quantile)
}

/// Returns [`MARK`] if `samples` are too few for a quantile, and otherwise an empty text.
pub fn mark(quantile: f64, samples: u64) -> &'static str {
    if has_enough_samples(quantile, samples) {
        ""
    } else {
        MARK
    }
}

/// Returns the explanation of [`MARK`] for a report.
pub(crate) fn legend() -> String {
    format!(
        "{MARK} marks a percentile that rests on too few samples: p99 needs {}, and p99.9 needs {}",
        samples_min(0.99),
        samples_min(0.999)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_needs_ten_samples_above_it() {
        let quantiles = [0.5, 0.9, 0.99, 0.999, 0.9999, 1.0];
        assert_eq!(quantiles.map(samples_min), [20, 100, 1_000, 10_000, 100_000, 1]);
        assert_eq!(mark(0.99, 999), MARK);
        assert_eq!(mark(0.99, 1_000), "");
    }
}
