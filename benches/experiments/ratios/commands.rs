//! The round trips and the CPU time of each command that connects to the client port, including the recipes.
//!
//! The lines of a group run in order, on one input. They are written as in a shell:
//!
//! | Word | Meaning |
//! |---|---|
//! | `/r` | The root of the input. Each group has its own. |
//! | `SIZE`, `SETTINGS` | The size of the input, and that many settings with one prefix |
//! | `< FILE` | The standard input. `write_files` lists the files. |
//! | `&` | The command never exits, and is killed when it is idle. |
//! | `# TEXT` | A comment, which tells equal lines apart |

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use support::client::Session;
use support::command::{self, Finished};
use support::round_trips::{Relay, Shape, Tree, floor};
use support::sys::children_cpu_time;
use support::wire::{create_mode, opcode, record};

use super::cost::{Cost, Costs, Reference};
use super::fixture::{Standalone, send_all};
use crate::server::LIMIT;
use Work::{Each, Few, Walk};

/// The environment variable that makes the benchmark's executable act as `ringkeeper`, whatever its arguments are.
pub const PRODUCT_VARIABLE: &str = "BENCH_AS_RINGKEEPER";
/// Above this ratio on the usual input, the round trips on the larger one are not counted. That would take minutes.
const RATIO_MAX: usize = 10;
/// The environment variable that has a command's connect string.
const CONNECT_VARIABLE: &str = "RINGKEEPER_CONNECT";
/// The most arguments in an error message.
const WORDS_REPORTED_MAX: usize = 8;

/// The requests that a command needs, from which its floor follows.
#[derive(Clone, Copy)]
pub(super) enum Work {
    /// A few, whatever the input.
    Few,
    /// This many for each znode or line.
    Each(usize),
    /// This many for each znode, and a listing of each parent.
    Walk(usize),
}

/// What exists at `/r` before the first line of a group.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    Kafka,
    Siblings,
    Chain,
    Uneven,
    /// The holders of a shared lock.
    Readers,
    /// The instances of a service.
    Instances,
    /// Nothing. The group's first line creates as many znodes as there are siblings.
    Nothing,
}

/// Command lines, each with the requests that it needs.
type Lines = &'static [(&'static str, Work)];

/// The lines that run on every shape of tree.
const TREE_LINES: Lines = &[
    ("cli du /r", Walk(1)),
    ("cli export /r tree", Walk(2)),
    ("cli import tree /r-copy", Each(1)),
    ("cli deleteall /r-copy", Each(2)),
];

/// The groups, in the order in which they run.
pub(super) const GROUPS: &[(Input, &[Lines])] = &[
    (Input::Chain, &[TREE_LINES]),
    (Input::Uneven, &[TREE_LINES]),
    (
        Input::Kafka,
        &[
            TREE_LINES,
            &[
                ("cli ls -R /r", Each(1)),
                ("cli tree /r", Each(1)),
                ("cli find -name state /r", Each(1)),
                ("cli grep value /r", Walk(1)),
                ("cli export /r", Walk(2)),
                ("cli import tree /r # unchanged", Each(3)),
                ("cli cp -r /r /r-copy", Walk(3)),
                ("cli diff /r /r-copy", Each(5)),
                ("cli mv /r-copy /r-moved", Walk(4)),
                ("cli rm -r -n /r-moved", Each(1)),
                ("cli rm -r /r-moved", Each(2)),
                ("cli setAcl -R /r world:anyone:cdrwa", Each(2)),
                ("cli getAllChildrenNumber /r", Few),
                ("cli setquota -n 1000000 /r", Few),
                ("cli listquota /r", Few),
                ("cli delquota /r", Few),
                ("cli watch /r &", Few),
                ("config get /r", Walk(1)),
                ("config watch /r &", Walk(1)),
                ("config render /r template", Walk(1)),
            ],
        ],
    ),
    (
        Input::Siblings,
        &[
            TREE_LINES,
            &[
                ("cli ls /r", Few),
                ("cli get /r", Few),
                ("cli stat /r", Few),
                ("cli getAcl /r", Few),
                ("cli sync /r", Few),
                ("cli set /r value", Few),
                ("cli create /r/new", Few),
                ("cli delete /r/new", Few),
                ("cli addWatch /r", Few),
                ("cli getEphemerals", Few),
                ("cli whoami", Few),
                ("cli addauth digest user:password", Few),
                ("cli config", Few),
                ("cli sessions", Few),
                ("cli top -n 1 -d 1ms", Few),
                ("status", Few),
                ("cli < reads", Each(1)),
                ("cli < writes", Each(1)),
                ("cli import -f tree /r # changed", Each(4)),
                ("group list /r", Each(1)),
                ("group watch /r &", Each(1)),
                ("group join /r -- true", Few),
                ("counter set /r/counter 1", Few),
                ("counter add /r/counter", Few),
                ("counter get /r/counter", Few),
                ("barrier close /r/barrier", Few),
                ("barrier open /r/barrier", Few),
                ("barrier wait /r/barrier", Few),
                ("barrier pass /r/barrier --members 1 -- true", Few),
                ("semaphore /r/semaphore --leases SIZE -- true", Few),
                ("elect /r/election -- true", Few),
                ("lock /r/lock -- true", Few),
                ("lock /r/stripes --stripes 64 --key SIZE -- true", Few),
            ],
        ],
    ),
    (
        Input::Readers,
        &[&[
            ("lock /r --shared -- true", Few),
            ("lock /r --show", Each(1)),
            ("elect /r --show", Each(1)),
        ]],
    ),
    (
        Input::Instances,
        &[&[
            ("discover list /r", Each(1)),
            ("discover watch /r &", Each(1)),
            ("discover pick /r", Each(1)),
            ("discover pick /r --each --by round-robin < lines", Each(1)),
            ("discover pick /r --each --by least-connections < lines", Each(1)),
            ("discover pick /r --each --by two-choices < lines", Each(1)),
            ("discover pick /r --each --by crc32 < lines", Each(1)),
            ("discover pick /r --each --by md5 < lines", Each(1)),
            ("discover pick /r --each --by bounded < lines", Each(1)),
            ("discover register /r --port 80 -- true", Few),
        ]],
    ),
    (
        Input::Nothing,
        &[&[
            ("queue push /r --lines < lines", Each(1)),
            ("queue list /r", Few),
            ("queue pop /r", Few),
            ("queue take /r -- true", Few),
        ]],
    ),
    (
        Input::Nothing,
        &[&[
            ("topic publish /r --lines < lines", Each(1)),
            ("topic subscribe /r --from first --count SIZE", Each(2)),
            ("topic subscribe /r --from first --count SIZE --as reader", Each(2)),
            ("topic publish /r message", Few),
        ]],
    ),
    (
        Input::Nothing,
        &[&[
            ("config set /r SETTINGS", Each(1)),
            ("config set /r SETTINGS # again", Each(1)),
        ]],
    ),
];

/// A line with its placeholders replaced.
struct Invocation {
    arguments: Vec<String>,
    input_file: Option<String>,
    is_endless: bool,
}

/// Runs every line on inputs of one size.
pub(super) fn measure(binary: &Path, server: &Standalone, size: usize, costs: &mut Costs) -> io::Result<()> {
    let mut session = server.session();
    for (index, &(input, lines)) in GROUPS.iter().enumerate() {
        let root = format!("/r{index}");
        let tree = input.create(&mut session, &root, size)?;
        write_files(server.directory(), &tree)?;
        for &(line, work) in lines.iter().copied().flatten() {
            let subject = format!("`{line}`{}", input.suffix());
            let invocation = Invocation::parse(line, &root, size);
            let mut command = ringkeeper(binary, server);
            command.args(&invocation.arguments);

            let before = children_cpu_time();
            let reference = if invocation.is_endless || !costs.of(&subject).iter().any(is_far_above_floor) {
                let counted = invocation.count(&mut command, server)?;
                let floor = work.floor(&tree);
                Reference::RoundTrips { counted, floor }
            } else {
                invocation.run(&mut command, server)?;
                Reference::Uncounted
            };
            costs.add(&subject, children_cpu_time() - before, reference);
        }
    }
    Ok(())
}

/// Returns a command that runs `binary` in the server's directory.
pub(super) fn ringkeeper(binary: &Path, server: &Standalone) -> Command {
    let mut command = Command::new(binary);
    command.env(PRODUCT_VARIABLE, "1").current_dir(server.directory());
    command
}

/// Fails unless a command has succeeded.
pub(super) fn check(command: &Command, finished: &Finished) -> io::Result<()> {
    if finished.status.success() {
        return Ok(());
    }
    let words: Vec<_> = command.get_args().take(WORDS_REPORTED_MAX).collect();
    let Finished { status, stderr, .. } = finished;
    Err(io::Error::other(format!(
        "ringkeeper {words:?} ended with {status}: {stderr}"
    )))
}

fn is_far_above_floor(cost: &Cost) -> bool {
    matches!(cost.reference, Reference::RoundTrips { counted, floor } if counted > RATIO_MAX * floor)
}

/// Writes the files that the lines read. Those with lines have one for each znode.
fn write_files(directory: &Path, tree: &Tree) -> io::Result<()> {
    for (name, before, after) in [("lines", "", ""), ("reads", "get ", ""), ("writes", "set ", " changed")] {
        let lines = tree.paths()[1..].iter().map(|path| format!("{before}{path}{after}\n"));
        fs::write(directory.join(name), lines.collect::<String>())?;
    }
    fs::write(
        directory.join("template"),
        "{% for key, value in settings|items %}{{ key }}\n{% endfor %}",
    )?;
    // The previous group may have exported its tree.
    let _ = fs::remove_file(directory.join("tree"));
    Ok(())
}

impl Work {
    fn floor(self, tree: &Tree) -> usize {
        match self {
            Few => floor(1, 1),
            Each(requests) => floor(tree.levels(), requests * tree.znodes()),
            Walk(requests) => floor(tree.levels(), requests * tree.znodes() + tree.parents()),
        }
    }
}

impl Input {
    /// Creates about `size` znodes at `root`, but a chain of far fewer. Returns a tree of that shape.
    fn create(self, session: &mut Session, root: &str, size: usize) -> io::Result<Tree> {
        let shape = match self {
            Input::Kafka => Shape::Kafka { topics: size / 25 },
            Input::Chain => Shape::Chain(size / 50),
            Input::Uneven => Shape::Uneven(size / 10),
            Input::Siblings | Input::Readers | Input::Instances | Input::Nothing => Shape::Siblings(size),
        };
        let prefix = match self {
            Input::Kafka | Input::Chain | Input::Uneven | Input::Siblings => return Ok(shape.create(session, root)),
            Input::Nothing => return Ok(shape.at(root)),
            Input::Readers => format!("{root}/holder-__READ__"),
            Input::Instances => format!("{root}/member_"),
        };

        let child = |index| {
            let data = format!(r#"{{"host":"host-{index}.example","port":80}}"#);
            let record = record::create(&prefix, data.as_bytes(), create_mode::EPHEMERAL_SEQUENTIAL);
            (opcode::CREATE, record)
        };
        Shape::Siblings(0).create(session, root);
        send_all(session, (0..size).map(child))?;
        Ok(shape.at(root))
    }

    /// Returns the text that tells a line on this input from the same line on another.
    fn suffix(self) -> &'static str {
        match self {
            Input::Kafka => ", Kafka",
            Input::Siblings => ", siblings",
            Input::Chain => ", chain",
            Input::Uneven => ", uneven",
            Input::Readers | Input::Instances | Input::Nothing => "",
        }
    }
}

impl Invocation {
    fn parse(line: &str, root: &str, size: usize) -> Self {
        let mut invocation = Self {
            arguments: Vec::new(),
            input_file: None,
            is_endless: false,
        };
        let arguments = &mut invocation.arguments;
        let mut words = line.split(' ').take_while(|&word| word != "#");
        while let Some(word) = words.next() {
            match word {
                "<" => invocation.input_file = words.next().map(str::to_owned),
                "&" => invocation.is_endless = true,
                "SIZE" => arguments.push(size.to_string()),
                "SETTINGS" => arguments.extend((0..size).map(|index| format!("db.k{index}=v"))),
                _ => match word.strip_prefix("/r") {
                    Some(rest) => arguments.push(format!("{root}{rest}")),
                    None => arguments.push(word.to_owned()),
                },
            }
        }
        invocation
    }

    /// Runs the command through a relay, and returns its round trips.
    fn count(&self, command: &mut Command, server: &Standalone) -> io::Result<usize> {
        let mut relay = Relay::new(server.address());
        if let Some(name) = &self.input_file {
            relay = relay.input(fs::read(server.directory().join(name))?);
        }
        command.env(CONNECT_VARIABLE, relay.connect_string());
        let counted = if self.is_endless {
            relay.kill_when_idle(command)
        } else {
            relay.run(command)
        };

        let was_killed = self.is_endless && counted.finished.status.code().is_none();
        if !was_killed {
            check(command, &counted.finished)?;
        }
        Ok(counted.round_trips)
    }

    /// Runs the command without a relay.
    fn run(&self, command: &mut Command, server: &Standalone) -> io::Result<()> {
        let stdin = match &self.input_file {
            Some(name) => File::open(server.directory().join(name))?.into(),
            None => Stdio::null(),
        };
        command.env(CONNECT_VARIABLE, server.address().to_string());
        let finished = command::run_with_stdin(command, stdin, LIMIT);
        check(command, &finished)
    }
}
