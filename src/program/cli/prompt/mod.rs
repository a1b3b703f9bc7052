//! `raftkv client`: its options, and the prompt. [`script`] handles input that is not a terminal.
//!
//! | file | content |
//! |---|---|
//! | `interpreter` | runs the commands |
//! | `terminal`, `completion`, `hints` | the prompt on a terminal |
//! | `login` | keeps passwords off the screen and out of the history |
//! | `script`, `secrets` | input that is not a terminal; its messages |

pub(crate) mod completion;
pub(crate) mod hints;
pub(crate) mod interpreter;
pub(crate) mod login;
pub(crate) mod script;
pub(crate) mod secrets;
pub(crate) mod terminal;

use std::io::{self, BufWriter, ErrorKind, IsTerminal};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use interpreter::{Command, Flow, PromptInterpreter};
use raftkv_api as api;
use raftkv_api::ReadBy;
use raftkv_args::addresses::Servers;
use raftkv_base::counted;
use raftkv_client::{Client, ClientSettings};
use raftkv_wire::LineReader;
use script::OnError;
use terminal::{Ask, Terminal};

use super::Exit;
use super::arguments::client::{AnswerArgs, ReadArgs, ServerArgs};
use super::input::interrupt::mark_as_handled;
use super::input::lines::Lines;
use super::output::{Format, print_error};
use super::tips;

const PROMPT: &str = "raftkv> ";
const TRANSACTION_PROMPT: &str = "   txn> ";

/// Opens a prompt. If standard input is a file or a pipe, runs each line as a command
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv client                                       asks the nodes in RAFTKV_SERVERS, else 127.0.0.1:5001
  raftkv client 127.0.0.1:5001 127.0.0.1:5002
  printf 'PUT a 1\\nGET a\\n' | raftkv client 127.0.0.1:5001
  raftkv client --stop-on-error < commands.txt

The prompt saves the typed reads in $XDG_STATE_HOME/raftkv/history, or else in ~/.local/state/raftkv/history. \
A line that may hold a value stays in memory.
Exit status: 0 done, 1 refused, 3 unreachable, 4 outcome unknown. A file of commands exits with the highest status \
of its commands. The prompt exits with 0, even after errors.")]
pub struct ClientArgs {
    /// Nodes to ask first, before the nodes of --server. With these addresses, the command ignores RAFTKV_SERVERS
    #[arg(value_name = "HOST:PORT", value_parser = servers_or_advice)]
    addresses: Vec<Servers>,

    #[command(flatten)]
    server: ServerArgs,

    #[command(flatten)]
    read: ReadArgs,

    /// Whether `--server` was on the command line. Otherwise its value may come from `RAFTKV_SERVERS`, which may name
    /// another cluster.
    #[arg(skip)]
    pub servers_given: bool,

    /// Print the bytes of values and keys without quotes, even to a terminal
    #[arg(long, conflicts_with = "json")]
    raw: bool,

    /// Stop at the first error, so that no later line takes effect. Each line then waits for the previous answer, so
    /// 10,000 writes take many seconds instead of less than one. A block that is pasted at a terminal always stops there
    #[arg(long)]
    stop_on_error: bool,
}

/// Parses the addresses. If `text` is no address but the path of a file, the error says how to run that file.
fn servers_or_advice(text: &str) -> Result<Servers, String> {
    Servers::parse_for_login(text).map_err(|why| match Path::new(text).is_file() {
        true => format!("this is a file; to run its commands, use raftkv client < {text}"),
        false => why,
    })
}

/// Warns about `raftkv client commands.txt`. The name of a file can also be the name of a host, so it is no error.
fn warn_about_files(servers: &[Servers]) {
    for host in servers.iter().flat_map(Servers::hosts) {
        if host.parse::<IpAddr>().is_err() && Path::new(host).is_file() {
            print_error(&format!(
                "{host} is taken as the name of a node; to run the commands in this file, use raftkv client < {host}"
            ));
        }
    }
}

pub fn run(args: ClientArgs) -> Exit {
    warn_about_files(&args.addresses);
    let mut list = args.server.list;
    let further = std::mem::replace(&mut list.servers, args.addresses);
    if list.servers.is_empty() || args.servers_given {
        list.servers.extend(further);
    }
    let on_error = if args.stop_on_error { OnError::Stop } else { OnError::Continue };
    let connect = |settings| (list.client(settings), list.unprotected_address());
    converse_until(on_error, connect, &args.server.answers, args.read.read_by, args.raw)
}

/// Runs commands from standard input until it ends, and returns their highest exit status. At a terminal, the user has
/// seen the errors, so only a failure of the session itself counts.
pub fn converse(servers: Vec<String>, answers: &AnswerArgs, read_by: ReadBy, raw: bool) -> Exit {
    converse_until(OnError::Continue, |settings| (Client::new(servers, settings), None), answers, read_by, raw)
}

/// `connect` also returns an address that the client reaches over a network without TLS.
fn converse_until(
    on_error: OnError,
    connect: impl FnOnce(ClientSettings) -> (Client, Option<String>),
    answers: &AnswerArgs,
    read_by: ReadBy,
    raw: bool,
) -> Exit {
    let format = match (answers.json, raw) {
        (true, _) => Format::Json,
        (false, true) => Format::Raw,
        (false, false) => Format::Text,
    };
    let interrupt = Arc::new(AtomicBool::new(false));
    let mut settings = ClientSettings { read_by, ..answers.settings() };
    let at_terminal = io::stdin().is_terminal();
    if at_terminal {
        settings.interrupt = Some(interrupt.clone());
    }
    let (client, unprotected_address) = connect(settings);
    let mut interpreter = PromptInterpreter::new(client, format);
    interpreter.unprotected_address = unprotected_address;
    let ended = match at_terminal {
        true => at_prompt(&mut interpreter, &interrupt),
        false => {
            let mut out = BufWriter::new(io::stdout());
            Lines::from_reader(io::stdin()).and_then(|lines| script::run(&mut interpreter, lines, &mut out, on_error))
        }
    };
    let worst = interpreter.printer.worst;
    match ended {
        Ok(()) if at_terminal => Exit::Done,
        Ok(()) => worst,
        Err(error) if error.kind() == ErrorKind::BrokenPipe => worst,
        Err(error) => {
            print_error(&error.to_string());
            worst.max(Exit::Refused)
        }
    }
}

fn at_prompt(interpreter: &mut PromptInterpreter, interrupt: &Arc<AtomicBool>) -> io::Result<()> {
    let registered = signal_hook::flag::register(signal_hook::consts::SIGINT, interrupt.clone())?;
    mark_as_handled(signal_hook::consts::SIGINT);
    interpreter.greet();
    let mut terminal = Terminal::open(&interpreter.client)?;
    loop {
        match terminal.ask(if interpreter.reader.is_in_transaction() { TRANSACTION_PROMPT } else { PROMPT })? {
            Ask::Line(lines) => {
                interrupt.store(false, Ordering::Relaxed);
                if run_lines(interpreter, &lines, interrupt)? == Flow::Leave {
                    break;
                }
                if lines.lines().any(login::may_hold_credentials) {
                    terminal.complete_as(&interpreter.client);
                }
            }
            // The transaction would lack the discarded line. It stays open, so that its later lines don't run alone.
            Ask::Cleared => tell_refusal(interpreter.reader.discard_line()),
            Ask::End => break,
        }
    }
    interpreter.end_input(&mut io::stdout())?;
    signal_hook::low_level::unregister(registered);
    Ok(())
}

/// Tells the user at once that a line has spoiled the open transaction.
fn tell_refusal(refusal: Option<&api::Error>) {
    if let Some(error) = refusal {
        print_error(&format!("{}; this transaction will not run: end it with ABORT", error.message));
    }
}

/// Runs each line that was typed or pasted. An error or Ctrl-C skips the lines that are left, because they may rely on this line.
fn run_lines(interpreter: &mut PromptInterpreter, block: &str, interrupt: &AtomicBool) -> io::Result<Flow> {
    let lines: Vec<&str> = block.lines().collect();
    let last = lines.iter().rposition(|line| !line.trim().is_empty()).unwrap_or(0);
    for (position, line) in lines.iter().enumerate() {
        let command = read_typed(line, &mut interpreter.reader);
        tell_refusal(interpreter.reader.new_refusal());
        interpreter.printer.worst = Exit::Done;
        if interpreter.run(command, &mut io::stdout())? == Flow::Leave {
            return Ok(Flow::Leave);
        }
        if interrupt.load(Ordering::Relaxed) {
            tell_refusal(interpreter.reader.discard_line());
            break;
        }
        if interpreter.printer.worst != Exit::Done && position < last {
            let skipped = counted((last - position) as u64, "later line", "later lines");
            print_error(&format!(
                "the pasted block stops at the error in its line {}; skipped {skipped}",
                position + 1
            ));
            if raftkv_wire::blocks_writes(lines[last].as_bytes()) {
                interpreter.reader.block_writes();
                print_error(
                    "later writes may depend on the block's last line, so they are refused; to go on, send ABORT",
                );
            }
            break;
        }
    }
    Ok(Flow::Continue)
}

/// Reads a line at a terminal, and prints its hint.
fn read_typed(line: &str, reader: &mut LineReader) -> Command {
    if let Some(hint) = hints::hint(line) {
        print_error(&hint);
    }
    let mut command = Command::read(line.as_bytes(), reader);
    if let Command::Wrong(error) = &mut command {
        tips::prompt::improve(error, line.as_bytes());
    }
    command
}
