//! Keeps the latest warnings and errors in memory, so that operators can see them without access to the log.
//!
//! At most `EVENTS_MAX` events are kept, each truncated to `TEXT_LEN_MAX` bytes. Events hidden by `--log-level` are
//! not kept. Nor are audit events, such as rejected requests.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// The number of events kept.
const EVENTS_MAX: usize = 100;
/// The maximum length of an event's text in bytes.
const TEXT_LEN_MAX: usize = 1000;
/// The only fields in which a warning may name a znode.
const PATH_FIELDS: [&str; 2] = ["path", "growing"];

static RECENT_EVENTS: Mutex<RecentEvents> = Mutex::new(RecentEvents {
    count: 0,
    events: VecDeque::new(),
});

#[derive(Default)]
struct RecentEvents {
    /// The number of events since startup, including those that are no longer kept.
    count: u64,
    events: VecDeque<Warning>,
}

/// A warning or an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The time of the event in ms since 1970.
    pub at_ms: i64,
    /// Whether it is an error.
    pub is_error: bool,
    /// The message, followed by its fields other than the one with a path.
    pub text: String,
    /// The field with a path. It is kept apart, because it may name a znode that not every reader may see.
    pub field: Option<PathField>,
}

/// A field of an event whose value is a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathField {
    /// The field's name.
    pub name: &'static str,
    /// The field's value, without quotes.
    pub path: String,
}

fn recent_events() -> MutexGuard<'static, RecentEvents> {
    RECENT_EVENTS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the latest warnings and errors, oldest first.
pub fn warnings() -> Vec<Warning> {
    recent_events().events.iter().cloned().collect()
}

/// Returns the number of warnings and errors since startup.
pub fn warnings_count() -> u64 {
    recent_events().count
}

/// The tracing layer that records warnings and errors.
pub(super) struct RecentLayer;

impl<S: Subscriber> Layer<S> for RecentLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        // More severe levels compare as smaller.
        if level > Level::WARN || event.metadata().target() == super::audit::TARGET {
            return;
        }
        let mut text = Text::default();
        event.record(&mut text);
        let warning = Warning {
            at_ms: Timestamp::now().as_millisecond(),
            is_error: level == Level::ERROR,
            text: truncate(text.message + &text.fields),
            field: text.path_field,
        };

        let mut recent = recent_events();
        recent.count += 1;
        if recent.events.len() == EVENTS_MAX {
            recent.events.pop_front();
        }
        recent.events.push_back(warning);
    }
}

fn truncate(mut text: String) -> String {
    if text.len() > TEXT_LEN_MAX {
        let end = (0..=TEXT_LEN_MAX).rev().find(|at| text.is_char_boundary(*at));
        text.truncate(end.expect("the beginning is a boundary"));
        text.push('…');
    }
    text
}

/// Collects an event's message and fields.
#[derive(Default)]
struct Text {
    message: String,
    fields: String,
    path_field: Option<PathField>,
}

impl Visit for Text {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if PATH_FIELDS.contains(&field.name()) {
            self.path_field = Some(PathField {
                name: field.name(),
                path: truncate(format!("{value:?}").trim_matches('"').to_owned()),
            });
            return;
        }
        // Writing into a String cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn the_latest_warnings_are_kept_and_truncated() {
        let subscriber = tracing_subscriber::registry().with(RecentLayer);
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!("nothing to see");
            for number in 0..EVENTS_MAX {
                tracing::warn!(number, "a warning");
            }
            tracing::error!(path = "/ä", "{}", "ä".repeat(TEXT_LEN_MAX));
        });

        let kept = warnings();
        assert_eq!(kept.len(), EVENTS_MAX);
        assert_eq!(warnings_count(), EVENTS_MAX as u64 + 1);

        assert!(!kept[0].is_error);
        assert_eq!(kept[0].text, "a warning number=1");

        let last = kept.last().unwrap();
        assert!(last.is_error, "{last:?}");
        assert_eq!(last.field.as_ref().unwrap().path, "/ä");
        assert!(last.text.len() <= TEXT_LEN_MAX + '…'.len_utf8(), "{last:?}");
    }
}
