//! Keeps peers from flooding the log, and from forging lines in it.
//!
//! The rules apply to whole modules, so that a new log statement is covered without further work. Each statement in a
//! module that handles network input may log a burst of lines, and then one line per pause. Its next line reports how
//! many were left out.
//!
//! Invariant: the state has one entry per log statement, so no input can make it grow.
//!
//! The audit log and the record of administrative changes are exempt, because they must be complete. To also keep one
//! address from using up a statement's burst, use [`LogThrottle`](super::log_throttle::LogThrottle).

use std::collections::HashMap;
use std::mem;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use super::Format;

/// The rate for lines about one connection or request, which a client in a retry loop repeats without end.
const CLIENTS: Rate = Rate {
    burst: 20,
    pause: Duration::from_secs(10),
};
/// The rate for lines of the replica, the link role and the proxy. It is higher, because these lines are also the
/// record of elections, and come in larger numbers in a healthy ensemble.
const ENSEMBLE: Rate = Rate {
    burst: 100,
    pause: Duration::from_secs(1),
};
/// The rate for lines that are already limited per address. It is generous, because the limit per address would not
/// repeat a dropped line soon.
const PER_ADDRESS: Rate = Rate {
    burst: 100,
    pause: Duration::from_secs(1),
};
/// The rate for the replica's lines about one session. The burst is large, because after a partition these lines are
/// the only record of which sessions have ended.
const SESSIONS: Rate = Rate {
    burst: 10_000,
    pause: Duration::from_millis(100),
};

const REPLICA: &str = "ringkeeper_server::replica";

/// The modules that handle network input, with their submodules. The first match applies, and `None` exempts a
/// module from throttling.
const MODULES: &[(&str, Option<Rate>)] = &[
    // The log of slow requests has its own limit.
    ("ringkeeper_server::frontend::inspect::slow", None),
    ("ringkeeper_server::frontend::auth", Some(PER_ADDRESS)),
    ("ringkeeper_server::frontend::refusals", Some(PER_ADDRESS)),
    ("ringkeeper_server::frontend", Some(CLIENTS)),
    ("ringkeeper_admin", Some(CLIENTS)),
    ("ringkeeper_http::server", Some(CLIENTS)),
    ("ringkeeper_net", Some(CLIENTS)),
    ("ringkeeper_server::link", Some(ENSEMBLE)),
    (REPLICA, Some(ENSEMBLE)),
    ("ringkeeper_proxy", Some(ENSEMBLE)),
];

/// The modules whose `info` lines record what an authorized caller has changed.
const RECORDS_OF_CHANGES: [&str; 2] = ["ringkeeper_admin", "ringkeeper_server::frontend::control"];

static BUDGETS: LazyLock<Mutex<HashMap<Identifier, Budget>>> = LazyLock::new(Mutex::default);

/// The tracing layer that drops the events beyond a statement's rate.
pub(super) struct ThrottleLayer {
    pub is_enabled: bool,
}

impl<S: Subscriber> Layer<S> for ThrottleLayer {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if !self.is_enabled {
            return true;
        }
        let metadata = event.metadata();
        let Some(rate) = rate_of_statement(metadata) else {
            return true;
        };
        let now = Instant::now();
        budgets()
            .entry(metadata.callsite())
            .or_insert_with(|| Budget::new(now))
            .admit(rate, now)
    }
}

/// The changes to a formatted line of a module that handles network input.
pub(super) struct LineEdit {
    format: Format,
    suppressed: u64,
}

impl LineEdit {
    /// Returns the changes for the next line of a statement, and resets its count of suppressed lines.
    pub(crate) fn take(metadata: &Metadata<'_>, format: Format) -> Option<LineEdit> {
        // Lines of other modules are not edited.
        find_module(metadata.target())?;
        let suppressed = match budgets().get_mut(&metadata.callsite()) {
            Some(budget) => mem::take(&mut budget.suppressed),
            None => 0,
        };
        Some(LineEdit { format, suppressed })
    }

    /// Escapes the line breaks within `line`, and adds the number of suppressed lines as a field.
    pub(crate) fn apply(&self, line: &str) -> String {
        let line = line.strip_suffix('\n').unwrap_or(line);
        let line = line.replace('\n', "\\n").replace('\r', "\\r");
        match (self.suppressed, self.format) {
            (0, _) => line + "\n",
            (count, Format::Text) => format!("{line} suppressed={count}\n"),
            (count, Format::Json) => {
                let open_object = line.strip_suffix('}').unwrap_or(&line);
                format!("{open_object},\"suppressed\":{count}}}\n")
            }
        }
    }
}

/// How often a log statement may log: `burst` lines at once, and then one per `pause`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rate {
    burst: u32,
    pause: Duration,
}

/// What one log statement has used of its rate.
struct Budget {
    /// The time at which the whole burst is available again. Each logged line moves this time one pause into the
    /// future.
    full_at: Instant,
    suppressed: u64,
}

impl Budget {
    fn new(now: Instant) -> Budget {
        Budget {
            full_at: now,
            suppressed: 0,
        }
    }

    /// Returns whether a line may be logged now, and counts it either way.
    fn admit(&mut self, rate: Rate, now: Instant) -> bool {
        let full_at = self.full_at.max(now) + rate.pause;
        let is_admitted = full_at <= now + rate.pause * rate.burst;
        if is_admitted {
            self.full_at = full_at;
        } else {
            self.suppressed += 1;
        }
        is_admitted
    }
}

fn find_module(module: &str) -> Option<&'static (&'static str, Option<Rate>)> {
    MODULES.iter().find(|(prefix, _)| module.starts_with(prefix))
}

fn rate_of_statement(metadata: &Metadata<'_>) -> Option<Rate> {
    let is_about_session = metadata.target().starts_with(REPLICA) && metadata.fields().field("session").is_some();
    if is_about_session {
        Some(SESSIONS)
    } else {
        rate_of(metadata.target(), *metadata.level())
    }
}

fn rate_of(module: &str, level: Level) -> Option<Rate> {
    let is_record = level == Level::INFO && RECORDS_OF_CHANGES.iter().any(|prefix| module.starts_with(prefix));
    let (_, rate) = find_module(module)?;
    if is_record { None } else { *rate }
}

fn budgets() -> MutexGuard<'static, HashMap<Identifier, Budget>> {
    BUDGETS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_followed_by_one_line_per_pause_and_returns_after_a_quiet_time() {
        let start = Instant::now();
        let mut budget = Budget::new(start);

        for (second, expected) in [(0, 20), (9, 0), (10, 1), (19, 0), (40, 3), (9999, 20)] {
            let now = start + Duration::from_secs(second);
            let admitted = (0..1000).filter(|_| budget.admit(CLIENTS, now)).count();
            assert_eq!(admitted, expected, "at second {second}");
        }

        assert_eq!(budget.suppressed, 6 * 1000 - (20 + 1 + 3 + 20));
    }

    #[test]
    fn a_line_reports_the_suppressed_ones_in_its_own_format() {
        let edit = |format, line| LineEdit { format, suppressed: 7 }.apply(line);
        assert_eq!(edit(Format::Text, "refused peer=a\n"), "refused peer=a suppressed=7\n");
        assert_eq!(
            edit(Format::Json, "{\"peer\":\"a\"}\n"),
            "{\"peer\":\"a\",\"suppressed\":7}\n"
        );
    }

    #[test]
    fn text_from_a_peer_cannot_start_a_new_line() {
        let edit = LineEdit {
            format: Format::Text,
            suppressed: 0,
        };
        assert_eq!(
            edit.apply("refused a\r\n INFO forged\n"),
            "refused a\\r\\n INFO forged\n"
        );
    }

    #[test]
    fn the_audit_log_and_lines_that_the_operator_asks_for_are_not_throttled() {
        for module in [
            crate::logging::audit::TARGET,
            "ringkeeper_process::dump",
            "ringkeeper_process::reload",
        ] {
            assert_eq!(rate_of(module, Level::ERROR), None, "{module}");
        }
        for module in ["ringkeeper_admin::request_log", "ringkeeper_server::frontend::control"] {
            assert_eq!(rate_of(module, Level::INFO), None, "{module}");
            assert_eq!(rate_of(module, Level::WARN), Some(CLIENTS), "{module}");
        }
    }
}
