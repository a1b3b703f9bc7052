//! Messages for people, word for word. Each file in `tests/scenarios/commands` has shell lines, then `---`, then their output.
//!
//! `UPDATE_GOLDENFILES=1 tools/check` replaces the output with the current one. A wrong exit status or a printed secret still
//! fails the test. So does an error in the standard output, because a script would take it for data.
//!
//! | line | meaning |
//! |---|---|
//! | `start` | starts one node; `start tls` gives it certificates. Before that, nobody listens at `$NODE` |
//! | `> LINE` | runs the line with [`Site::shell`]; it must succeed |
//! | `[exit-2] > LINE` | the line must end with this status |

use std::collections::BTreeSet;
use std::error::Error;

use goldenscript::{Command, Context};

use crate::common::site::Site;

const FOLDER: &str = "tests/scenarios/commands";
/// The lines use these as a password and as a PIN. No message may repeat them.
const SECRETS: [&str; 2] = ["hunter2", "7777777"];

/// The site is absent only while it starts.
struct Transcript(Option<Site>);

impl goldenscript::Runner for Transcript {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        if command.name == "start" {
            self.start(command)?;
            return Ok(String::new());
        }
        let site = self.0.as_ref().expect("no start has failed");
        let expected = context.tags.iter().find_map(|tag| tag.strip_prefix("exit-")).unwrap_or("0");
        // The width of the caller's terminal must not wrap a help text.
        let (status, errors) = site.shell(&format!("unset COLUMNS; exec > stdout; {}", command.name));
        let printed = std::fs::read_to_string(site.path("stdout"))?;
        if status != 0 && !printed.is_empty() {
            return Err(format!("a failed command has printed this:\n{printed}").into());
        }
        let output = errors + &String::from_iter(printed.lines().map(|line| format!("stdout: {line}\n")));
        let mut output = output.replace(&site.cluster.address(1), "$NODE");
        // Some messages resolve the symbolic links in a path.
        let folder = site.cluster.directory.path();
        for form in [&folder.canonicalize()?, folder] {
            output = output.replace(&form.display().to_string(), "$PWD");
        }
        if status.to_string() != expected {
            return Err(format!("the exit status is {status}, not {expected}:\n{output}").into());
        }
        if SECRETS.iter().any(|secret| output.contains(secret)) {
            return Err(format!("the output has a secret:\n{output}").into());
        }
        // A raw carriage return is invisible in the file, and lost at the end of a line.
        let output = output.replace('\r', "<CR>");
        // An empty line would end the block.
        Ok(Vec::from_iter(output.lines().filter(|line| !line.trim().is_empty())).join("\n"))
    }
}

impl Transcript {
    fn start(&mut self, command: &Command) -> Result<(), Box<dyn Error>> {
        let mut arguments = command.consume_args();
        let site = self.0.take().expect("no start has failed");
        let site = match arguments.next_pos() {
            None => site,
            Some("tls") => site.secured(),
            Some(other) => return Err(format!("start takes only tls, not {other}").into()),
        };
        self.0 = Some(site.start(&[]));
        arguments.reject_next()
    }
}

/// Creates one test for each transcript, and a test that the list has all of them.
macro_rules! transcripts {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            let path = format!("{FOLDER}/{}.txt", stringify!($name));
            let result = goldenscript::run(&mut Transcript(Some(Site::prepare(1))), &path);
            result.unwrap_or_else(|error| panic!("{path}: {error}"));
        })*

        #[test]
        fn every_transcript_is_run() {
            let listed = BTreeSet::from([$(concat!(stringify!($name), ".txt").to_string()),*]);
            let files = std::fs::read_dir(FOLDER).unwrap();
            assert_eq!(listed, files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect());
        }
    };
}

transcripts! {
    certificates
    command_files
    configuration_faults
    confinement
    configuration_formats
    diff_mistakes
    doubtful_input
    doubtful_options
    doubtful_rights
    foreign_commands
    inspect_paths
    invisible_characters
    lease_ids
    member_addresses
    member_commands
    misspelled_variables
    server_addresses
    shell_syntax_for_clients
    shell_syntax_for_nodes
    user_mistakes
    wrong_arguments
}
