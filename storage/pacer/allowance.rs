//! Decides whether something bad has recently happened more than it may.

/// After an excess, this part of the limit stays spent, so that the next trial ends soon if nothing has changed.
const KEPT_PART: f64 = 0.75;

/// A budget that good time refills.
#[derive(Debug)]
pub(super) struct Allowance {
    rate: f64,
    limit: f64,
    spent: f64,
}

impl Allowance {
    /// Returns a full allowance of `limit`, which earns `rate` in each unit of time.
    pub(crate) fn new(rate: f64, limit: f64) -> Allowance {
        Allowance {
            rate,
            limit,
            spent: 0.0,
        }
    }

    /// Records something bad.
    pub(crate) fn spend(&mut self, amount: f64) {
        self.spent += amount;
    }

    /// Records good time.
    pub(crate) fn earn(&mut self, time: f64) {
        self.spent = (self.spent - time * self.rate).max(0.0);
    }

    /// Returns whether more than half of the allowance is left.
    pub(crate) fn is_ample(&self) -> bool {
        self.spent < self.limit / 2.0
    }

    /// Returns whether the allowance is overspent, and if so, forgives a part of it.
    pub(crate) fn take_excess(&mut self) -> bool {
        let is_overspent = self.spent > self.limit;
        if is_overspent {
            self.spent = self.limit * KEPT_PART;
        }
        is_overspent
    }
}
