//! `topic`: publish and subscribe.

use std::ffi::OsString;
use std::ops::Range;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use client::ClientError;
use futures_lite::future;
use ids::Millis;
use output::stdout::{is_output_lost, is_pipe_closed, print_item, print_json};
use output::{errln, outln};
use recipe::topic::{Message, Retention, Subscription, Topic};
use serde_json::json;
use time_format::duration::{self, DurationError};

use super::input::{Batching, Input};
use super::json::with_data;
use crate::error::CommandError;
use crate::job::{CommandInput, Job};
use crate::options::client::node_path;
use crate::options::recipe::{RecipeArguments, node_name};

/// How many messages a named subscriber prints before it saves its offset. With a command, the offset is saved after
/// every message.
const CONFIRM_BATCH_LEN: usize = 100;
/// A batch of `publish --lines` usually fits into two transactions. A signal takes effect between batches.
const BATCHING: Batching = Batching {
    len_max: 500,
    ahead_bytes: 384 << 10,
};
/// The exit code if a message cannot be printed. A closed pipe is not a failure.
const PRINT_FAILED: u8 = 1;

/// Publish messages to a topic, and subscribe to them.
///
/// Every subscriber receives all messages in the same order. A named subscriber resumes where it stopped. If it was
/// killed, it may receive its last messages again. If its next message was deleted, it fails until --from selects a
/// start.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper topic publish /news 'version 7 is out'
      Publish a message
  ringkeeper topic subscribe /news
      Print new messages as they arrive
  ringkeeper topic subscribe /news --as mailer -- ./mail.sh
      Run the script with each message on its standard input, and resume from the saved offset next time")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Publish messages, and print the offset of each.
    Publish {
        #[command(flatten)]
        znode: TopicPath,
        #[command(flatten)]
        input: Input,
        /// Set how many messages the topic retains, also for other publishers. Older ones are deleted periodically, so
        /// more may exist for a while. A new topic retains 10000.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        keep: Option<u32>,
        /// Set the maximum age of the topic's messages, also for other publishers, as in 12h, 7d or forever; a plain
        /// number is in seconds. A new topic has no such limit.
        #[arg(long, value_name = "DURATION", value_parser = age_limit)]
        keep_for: Option<AgeLimit>,
    },
    /// Read messages in order, and wait for new ones.
    Subscribe(Subscribe),
}

#[derive(Debug, Args)]
struct Subscribe {
    #[command(flatten)]
    znode: TopicPath,
    /// Subscriber name. Its offset is saved, so the next run resumes after the last processed message. Only one process
    /// can use a name at a time.
    #[arg(long = "as", value_name = "NAME", value_parser = node_name)]
    name: Option<String>,
    /// Where to start: first (the oldest retained message), next (the next new message), or an offset. [default: the
    /// saved offset of --as, or next]
    #[arg(long, value_name = "POSITION", value_parser = start_position)]
    from: Option<StartPosition>,
    /// Exit after this many messages.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Exit if no message arrives for this long, as in 30s or 500ms; a plain number is in seconds.
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    timeout: Option<Duration>,
    /// Print each message as JSON, with the fields offset, time_ms and data. A message that is not UTF-8 has the field
    /// base64 instead of data.
    #[arg(long, conflicts_with = "command")]
    json: bool,
    /// Command to run for each message, with the message on its standard input and the offset in RINGKEEPER_OFFSET. If
    /// the command fails, the subscriber exits without advancing its offset.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

#[derive(Debug, Args)]
struct TopicPath {
    /// Path of the topic's znode. It is created if it does not exist.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

#[derive(Clone, Copy, Debug)]
enum StartPosition {
    First,
    Next,
    At(i64),
}

/// The value of `--keep-for`.
#[derive(Clone, Copy, Debug)]
struct AgeLimit {
    /// `None` stands for `forever`.
    age_ms: Option<i64>,
}

fn age_limit(text: &str) -> Result<AgeLimit, DurationError> {
    let age_ms = match text {
        "forever" => None,
        age => Some(duration::to_millis(duration::seconds(age)?)),
    };
    Ok(AgeLimit { age_ms })
}

fn start_position(text: &str) -> Result<StartPosition, &'static str> {
    match text {
        "first" => Ok(StartPosition::First),
        "next" => Ok(StartPosition::Next),
        number => match number.parse() {
            Ok(offset @ 0..) => Ok(StartPosition::At(offset)),
            _ => Err("expected first, next, or an offset"),
        },
    }
}

/// Runs `ringkeeper topic`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    match &arguments.action {
        Action::Publish {
            znode,
            input,
            keep,
            keep_for,
        } => {
            let open = |client: &_| {
                let mut topic = Topic::new(client, &znode.path, Retention::default());
                if let Some(count) = keep {
                    topic = topic.keep(*count);
                }
                if let Some(limit) = keep_for {
                    topic = topic.keep_for(limit.age_ms);
                }
                topic
            };
            input.send(&arguments.client, BATCHING, open, publish)
        }
        Action::Subscribe(options) => Job::execute(&arguments.client, options.timeout, async |job| {
            Box::pin(subscribe(job, options)).await
        }),
    }
}

async fn publish(topic: &mut Topic, messages: &[Vec<u8>], sent: &mut usize) -> Result<(), ClientError> {
    let messages: Vec<&[u8]> = messages.iter().map(Vec::as_slice).collect();
    let report = |offsets: &[Option<i64>]| {
        *sent += offsets.len();
        show_offsets(offsets);
    };
    topic.publish_all(&messages, report).await
}

fn show_offsets(offsets: &[Option<i64>]) {
    for offset in offsets.iter().flatten() {
        outln!("{offset}");
    }
    match offsets.iter().filter(|offset| offset.is_none()).count() {
        0 => {}
        1 => errln!("the message was published, but its offset is unknown because the connection was lost"),
        count => {
            errln!("{count} messages were published, but their offsets are unknown because the connection was lost");
        }
    }
}

/// Reads the topic from the start position on. A named subscriber holds its name meanwhile, and saves its offset.
async fn subscribe(job: &mut Job<'_>, options: &Subscribe) -> Result<u8, CommandError> {
    let topic = Topic::new(job.client, &options.znode.path, Retention::default());
    let mut subscription = match &options.name {
        Some(name) => {
            let timeout_message = || format!("timed out: another subscriber is using the name {name}");
            let deadline = job.deadline();
            Some(job.wait(topic.subscribe(name, deadline), timeout_message).await?)
        }
        None => None,
    };

    let range = job.wait_for_reply(topic.range()).await?;
    let (first, end) = range?;
    let mut next = start_offset(options.from, subscription.as_ref(), first..end)?;
    if let Some(subscription) = &mut subscription {
        // Save the starting offset now, so that a later subscriber with this name receives every message from here on.
        confirm(job, subscription, next).await?;
    }

    let outcome = read(job, &topic, options, &mut next, &mut subscription).await;
    if let Some(mut subscription) = subscription {
        confirm(job, &mut subscription, next).await?;
        job.clean_up(subscription.held.remove()).await;
    }
    outcome
}

/// Returns the offset of the first message to read. `retained` ends at the offset of the topic's next message.
fn start_offset(
    from: Option<StartPosition>,
    subscription: Option<&Subscription>,
    retained: Range<i64>,
) -> Result<i64, CommandError> {
    let end = retained.end;
    let saved = subscription.and_then(|subscription| subscription.next);
    match (from, saved) {
        (Some(StartPosition::First), _) => Ok(retained.start),
        (Some(StartPosition::At(offset)), _) if subscription.is_some() && offset > end => {
            let problem = format!("cannot save offset {offset}, because the next message of the topic will be {end}");
            Err(format!("{problem}; choose an earlier start with --from").into())
        }
        (Some(StartPosition::At(offset)), _) => Ok(offset),
        (None, Some(saved)) if saved > end => {
            let problem = format!("the saved offset is {saved}, but the next message of the topic will be {end}");
            Err(format!("{problem}; its messages may have been replaced, so choose a start with --from").into())
        }
        (None, Some(saved)) => Ok(saved),
        (Some(StartPosition::Next) | None, _) => Ok(end),
    }
}

/// Runs `command` with a message on its standard input, while the subscription is held if there is one.
async fn run_command(
    job: &mut Job<'_>,
    command: &[OsString],
    message: Message,
    subscription: Option<&Subscription>,
) -> Result<u8, CommandError> {
    let input = CommandInput {
        input: Some(message.data),
        variables: vec![("RINGKEEPER_OFFSET", message.offset.to_string())],
    };
    match subscription {
        Some(subscription) => {
            job.command_while(command, &subscription.held, "the subscription", input)
                .await
        }
        None => job.command(command, input).await,
    }
}

/// Reads messages until the count, the timeout, a failure or a signal ends it. `next` is the offset after the last
/// processed message.
async fn read(
    job: &mut Job<'_>,
    topic: &Topic,
    options: &Subscribe,
    next: &mut i64,
    subscription: &mut Option<Subscription>,
) -> Result<u8, CommandError> {
    let mut count = 0;
    while options.count.is_none_or(|max| count < max) {
        let batch_len = batch_len(options, count);
        let fetched = fetch(topic, *next, batch_len, job.deadline(), subscription.as_mut());
        let messages = match job.wait_for_reply(fetched).await {
            Err(CommandError { code: Some(code), .. }) if job.is_signalled() => return Ok(code),
            Err(error) => return Err(error),
            Ok(reply) => reply?,
        };
        let Some(first) = messages.first() else { return Ok(0) };
        // The oldest message may be deleted just after `--from first` has selected it.
        let asks_for_oldest = count == 0 && matches!(options.from, Some(StartPosition::First));
        if first.offset > *next && !asks_for_oldest {
            report_gap(*next..first.offset, subscription.as_ref())?;
        }

        for message in messages {
            let offset = message.offset;
            if options.command.is_empty() {
                show(&message, options.json);
                if is_output_lost() || is_pipe_closed() {
                    // The offset is not advanced, so the message is delivered again.
                    return Ok(if is_output_lost() { PRINT_FAILED } else { 0 });
                }
            } else {
                let outcome = run_command(job, &options.command, message, subscription.as_ref()).await;
                if !matches!(outcome, Ok(0)) {
                    return outcome;
                }
            }

            *next = offset + 1;
            count += 1;
            if job.is_signalled() {
                return Ok(0);
            }
        }
    }
    Ok(0)
}

/// Returns the most messages to read at once, after `count` were processed. A named subscriber saves its offset between
/// two reads, so this is also the most that it receives again after a crash.
fn batch_len(options: &Subscribe, count: u64) -> usize {
    let unsaved_max = match &options.name {
        None => usize::MAX,
        Some(_) if options.command.is_empty() => CONFIRM_BATCH_LEN,
        Some(_) => 1,
    };
    let remaining = options.count.map_or(u64::MAX, |max| max - count);
    usize::try_from(remaining).unwrap_or(usize::MAX).min(unsaved_max)
}

/// Waits for up to `count_max` messages from `next` on. A named subscriber saves `next` in the same round trip.
async fn fetch(
    topic: &Topic,
    next: i64,
    count_max: usize,
    deadline: Option<Millis>,
    subscription: Option<&mut Subscription>,
) -> Result<Vec<Message>, CommandError> {
    let saved = async {
        match subscription {
            Some(subscription) => save_offset(subscription, next).await,
            None => Ok(()),
        }
    };
    let read = async { Ok(topic.read_many(next, count_max, deadline).await?) };
    let ((), messages) = Box::pin(future::try_zip(saved, read)).await?;
    Ok(messages)
}

/// Like [`save_offset`], but fails on a signal, or if no server responds in time.
async fn confirm(job: &mut Job<'_>, subscription: &mut Subscription, next: i64) -> Result<(), CommandError> {
    let consequence = "; the offset may not be saved, so the last messages may be delivered again";
    let reply = job.wait_for_reply(save_offset(subscription, next)).await;
    reply.map_err(|error| error.followed_by(consequence))?
}

/// Saves `next` as the subscriber's offset, unless it is saved already.
async fn save_offset(subscription: &mut Subscription, next: i64) -> Result<(), CommandError> {
    if subscription.next == Some(next) {
        return Ok(());
    }
    match subscription.confirm(next).await {
        Err(ClientError::SessionExpired) => {
            Err("the subscription was lost: another subscriber may be using this name now".into())
        }
        confirmed => Ok(confirmed?),
    }
}

/// Reports that the messages at the offsets `gap` were deleted. That is an error for a named subscriber, which must
/// receive every message.
fn report_gap(gap: Range<i64>, subscription: Option<&Subscription>) -> Result<(), CommandError> {
    let Range { start, end } = gap;
    let offsets = if start + 1 == end {
        format!("offset {start}")
    } else {
        format!("offsets {start} to {}", end - 1)
    };
    let advice = "publishers can retain more with --keep and --keep-for";
    if subscription.is_some() {
        let problem = format!("the messages at {offsets} were deleted before this subscriber read them");
        return Err(format!("{problem}; continue after them with --from {end}; {advice}").into());
    }
    errln!("warning: skipped deleted messages at {offsets}; {advice}");
    Ok(())
}

fn show(message: &Message, as_json: bool) {
    if !as_json {
        return print_item(&message.data);
    }
    let fields = json!({ "offset": message.offset, "time_ms": message.time_ms });
    print_json(&with_data(fields, "data", &message.data));
}
