//! `topic`: messages for everybody who wants them.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use client::error::ClientError;
use output::answer::{is_answer_lost, is_reader_gone, print_item};
use output::{errln, outln};
use recipe::topic::{KEPT, Message, Retention, Subscription, Topic};
use serde_json::json;

use super::client_arguments::{ClientArguments, Problem, node_path};
use super::input::{Input, read_input};
use super::job::{Job, Told};
use super::recipe_arguments::RecipeArguments;

/// Messages that are confirmed together, where nothing is run for each.
const CONFIRMED_TOGETHER: i64 = 100;

/// Publishes messages, and reads them: everybody gets all, in the same order.
///
/// A reader with a name goes on where it stopped. It may see the last messages again when it was ended by force.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper topic publish /news 'version 7 is out'
  ringkeeper topic subscribe /news
      prints messages as they come
  ringkeeper topic subscribe /news --as mailer -- ./mail.sh
      runs the script for each message, with the message on its standard input, and goes on there next time")]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Publishes messages, and prints the number of each.
    Publish {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        input: Input,
        /// How many messages are kept, at least. Old ones are deleted now and then.
        #[arg(long, value_name = "N", default_value_t = KEPT, value_parser = clap::value_parser!(u32).range(1..))]
        keep: u32,
        /// How long they are kept, s; for ever if it is left out, as far as --keep allows it.
        #[arg(long, value_name = "SECONDS")]
        keep_for: Option<u32>,
    },
    /// Reads messages, one after the other, and waits for more.
    Subscribe(Subscribe),
}

#[derive(Debug, Args)]
struct Subscribe {
    #[command(flatten)]
    place: Place,
    /// The reader's name: it goes on behind the last message that was read by that name. One process at a time has it.
    #[arg(long = "as", value_name = "NAME", value_parser = reader_name)]
    name: Option<String>,
    /// Where to begin: first, next, or a message's number. [default: next, or where the name has stopped]
    #[arg(long, value_name = "PLACE", value_parser = begin)]
    from: Option<Begin>,
    /// Ends after so many messages.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Ends when no message has come for so long, s.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Prints each message as JSON, with its number and time.
    #[arg(long, conflicts_with = "command")]
    json: bool,
    /// What to run for each message. If it fails the message is not read.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

#[derive(Debug, Args)]
struct Place {
    /// The topic's node. It is made when it is missing.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

#[derive(Clone, Copy, Debug)]
enum Begin {
    First,
    Next,
    At(i64),
}

fn begin(text: &str) -> Result<Begin, &'static str> {
    match text {
        "first" => Ok(Begin::First),
        "next" => Ok(Begin::Next),
        number => number.parse().ok().filter(|at| *at >= 0).map(Begin::At).ok_or("expected first, next, or a number"),
    }
}

fn reader_name(text: &str) -> Result<String, &'static str> {
    let is_name = !text.contains('/') && tree::path::validate(&format!("/{text}")).is_ok();
    is_name.then(|| text.to_owned()).ok_or("expected a name without a slash")
}

pub fn run(arguments: &Arguments) -> ExitCode {
    match &arguments.action {
        Action::Publish { place, input, keep, keep_for } => arguments.client.run(async |client| {
            let retention = Retention { count: *keep, age_ms: keep_for.map(|seconds| i64::from(seconds) * 1000) };
            let mut topic = Topic::new(client, &arguments.client.path(&place.path), retention);
            for message in read_input(input)? {
                match topic.publish(&message).await? {
                    Some(offset) => outln!("{offset}"),
                    None => errln!("published, but its number was lost with the connection"),
                }
            }
            Ok(ExitCode::SUCCESS)
        }),
        Action::Subscribe(wish) => {
            Job::run(&arguments.client, wish.timeout, async |job| subscribe(job, &arguments.client, wish).await)
        }
    }
}

async fn subscribe(job: &mut Job<'_>, client: &ClientArguments, wish: &Subscribe) -> Result<u8, Problem> {
    let topic = Topic::new(job.client, &client.path(&wish.place.path), Retention::default());
    let mut place = match &wish.name {
        Some(name) => {
            let (taken, give_up) = (|| format!("somebody else reads as {name}"), job.give_up());
            Some(job.wait(topic.subscribe(name, give_up), taken).await?)
        }
        None => None,
    };
    let range = job.wait(async { topic.range().await.map(Some) }, String::new).await?;
    let mut next = match (wish.from, place.as_ref().and_then(|place| place.next)) {
        (Some(Begin::First), _) => range.0,
        (Some(Begin::At(at)), _) => at,
        (None, Some(next)) => next,
        (Some(Begin::Next) | None, _) => range.1,
    };
    if let Some(place) = &mut place {
        // What comes from now on is for this name, whoever reads it.
        place.confirm(next).await?;
    }
    let ended = read(job, &topic, wish, &mut next, &mut place).await;
    if let Some(mut place) = place {
        confirm(job, &mut place, next).await?;
        job.farewell(place.held.remove()).await;
    }
    ended
}

/// Until there is a reason to end. `next` is the number behind the last message that was dealt with.
async fn read(
    job: &mut Job<'_>,
    topic: &Topic,
    wish: &Subscribe,
    next: &mut i64,
    place: &mut Option<Subscription>,
) -> Result<u8, Problem> {
    let mut count = 0;
    while wish.count.is_none_or(|max| count < max) {
        let give_up = job.give_up();
        let message = match job.until_signalled(topic.read(*next, give_up)).await {
            Ok(message) => message?,
            Err(code) => return Ok(code),
        };
        let Some(message) = message else { return Ok(0) };
        if wish.command.is_empty() {
            show(&message, wish.json);
            if is_answer_lost() || is_reader_gone() {
                // The message comes again.
                return Ok(u8::from(is_answer_lost()));
            }
        } else {
            let variables = vec![("RINGKEEPER_OFFSET", message.offset.to_string())];
            let told = Told { input: Some(message.data), variables };
            let ended = match &place {
                Some(place) => job.command_while(&wish.command, &place.held, "the reader's name", told).await,
                None => job.command(&wish.command, told).await,
            };
            if !matches!(ended, Ok(0)) {
                return ended;
            }
        }
        *next = message.offset + 1;
        count += 1;
        if let Some(place) = place {
            let is_enough = *next - place.next.unwrap_or_default() >= CONFIRMED_TOGETHER;
            if !wish.command.is_empty() || is_enough || topic.range().await?.1 <= *next {
                confirm(job, place, *next).await?;
            }
        }
        if job.is_signalled() {
            return Ok(0);
        }
    }
    Ok(0)
}

async fn confirm(job: &mut Job<'_>, place: &mut Subscription, next: i64) -> Result<(), Problem> {
    if place.next == Some(next) {
        return Ok(());
    }
    match job.until_signalled(place.confirm(next)).await {
        Ok(Err(ClientError::Over)) => Err(Problem::from("somebody else reads by that name by now".to_owned())),
        Ok(confirmed) => Ok(confirmed?),
        Err(code) => Err(Problem::new(code, "the last messages are not confirmed, and come again")),
    }
}

fn show(message: &Message, as_json: bool) {
    if !as_json {
        return print_item(&message.data);
    }
    let text = String::from_utf8_lossy(&message.data);
    outln!("{}", json!({ "offset": message.offset, "time_ms": message.time_ms, "data": text }));
}
