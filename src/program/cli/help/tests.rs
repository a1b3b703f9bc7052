//! Checks the groups, and that each example can be pasted from each form of the help.

use std::ffi::OsString;
use std::io::{ErrorKind, Write};
use std::process::Stdio;

use clap::CommandFactory;

use super::groups::{GROUPS, summary};
use super::notes::{self, Block, Example};
use super::*;
use crate::Arguments;
use crate::arguments::usage::rewrite_original;

fn program() -> Command {
    let mut program = Arguments::command();
    program.build();
    program
}

/// As in `raftkv member add`.
fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn examples_of(command: &Command) -> Vec<Example> {
    let examples = |block| if let Block::Examples(examples) = block { examples } else { Vec::new() };
    notes::for_command(command).into_iter().flat_map(examples).collect()
}

fn help_text(line: &str, width: usize) -> String {
    let help = terminal::render(&line.split(' ').map(OsString::from).collect::<Vec<_>>(), width);
    help.options.to_string() + &help.notes
}

/// The lines of `section` that a shell would run.
fn commands_in(section: &str) -> Vec<&str> {
    section.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("# ")).collect()
}

fn lines_of(examples: &[Example]) -> Vec<&str> {
    examples.iter().flat_map(|example| &example.lines).map(|line| line.trim()).collect()
}

#[test]
fn each_command_is_in_one_group() {
    let program = program();
    let mut defined: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
    let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    defined.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, defined, "add the new command to help/groups.rs");
}

#[test]
fn the_help_of_the_program_lists_each_command_once_and_the_demo_first() {
    let text = help_text("raftkv --help", usize::MAX);
    assert!(text.lines().find(|line| line.starts_with("  ")).unwrap().starts_with("  demo "), "{text}");
    for command in program().get_subcommands() {
        let is_its_row =
            |line: &&str| line.starts_with(&format!("  {} ", command.get_name())) && line.ends_with(&summary(command));
        assert_eq!(text.lines().filter(is_its_row).count(), 1, "{}: {text}", command.get_name());
    }
}

#[test]
fn each_way_to_ask_gives_the_notes_of_the_same_command() {
    for line in
        ["raftkv member add -h", "raftkv help member add", "raftkv member help add", "raftkv member add 4=a:1 -h"]
    {
        let text = help_text(line, 80);
        assert_eq!(text.matches("\n  raftkv member add 4=four:5001\n").count(), 1, "{line}: {text}");
    }
    assert!(help_text("raftkv member", 80).contains("\n  raftkv member list\n"));
}

#[test]
fn the_own_options_of_a_command_come_before_the_shared_ones() {
    let text = help_text("raftkv quota change --help", usize::MAX);
    let options = text.split_once("Options:").unwrap().1;
    assert!(options.find("--no-keys").unwrap() < options.find("--server").unwrap(), "{text}");
}

#[test]
fn the_long_help_of_a_node_groups_all_options_and_the_short_help_has_the_main_ones() {
    let long = help_text("raftkv node --help", 100);
    let program = program();
    let options = program.find_subcommand("node").unwrap().get_arguments();
    for option in options.filter(|option| !option.is_hide_set() && option.get_id() != "help") {
        let heading = option.get_help_heading().unwrap_or_else(|| panic!("add {option} to help/node_options.rs"));
        assert!(long.split_once(&format!("\n{heading}:\n")).unwrap().1.contains(&option.to_string()), "{option}");
    }
    assert!(long.contains("raftkv-0 is node 1"), "{long}");
    let short = help_text("raftkv node -h", 100);
    assert!(short.contains("--data-dir") && short.contains("see more with '--help'"), "{short}");
    assert!(short.lines().count() <= 40, "{short}");
}

#[test]
fn no_width_of_the_terminal_tears_an_example() {
    let program = program();
    for command in all_commands(&program).into_iter().filter(|command| !examples_of(command).is_empty()) {
        for width in [1, 40, 80, 120] {
            let text = help_text(&full_name(command).replacen("raftkv", "raftkv help", 1), width);
            let after_heading = text.split_once("\nExamples:\n").unwrap().1.lines();
            let section: Vec<&str> =
                after_heading.take_while(|line| line.is_empty() || line.starts_with(' ')).collect();
            assert_eq!(commands_in(&section.join("\n")), lines_of(&examples_of(command)), "{width}: {text}");
        }
    }
}

/// The arguments of each call of raftkv in a shell's `script`.
fn calls_in(script: &str) -> Vec<Vec<OsString>> {
    // These values depend on earlier commands, on the host's name, or on files.
    let script =
        script.replace("$id", "7").replace("--id hostname", "--id 1").replace("--certs certs/client", "--certs=");
    let script = script.replace("$(", " ").replace([')', ';'], " ; ");
    let words = shlex::split(&script).unwrap_or_else(|| panic!("a quote is not closed: {script}"));
    let commands = words.split(|word| ["|", "||", "&&", ";", "<", ">"].contains(&word.as_str()));
    let calls = commands.filter_map(|words| Some(&words[words.iter().position(|word| word == "raftkv")?..]));
    // `systemctl restart raftkv` is no call.
    calls.filter(|call| call.len() > 1).map(|call| call.iter().map(OsString::from).collect()).collect()
}

#[test]
fn each_example_is_valid_for_a_shell_and_for_raftkv() {
    let mut parser = program();
    let mut calls = 0;
    for example in all_commands(&program()).into_iter().flat_map(examples_of) {
        let script = example.lines.join("\n");
        let checked = std::process::Command::new("sh").args(["-n", "-c", &script]).output().unwrap();
        assert!(checked.status.success(), "{script}: {checked:?}");
        assert!(!script.contains("<<"), "a here-document never ends if its last line is indented: {script}");
        for call in calls_in(&script) {
            calls += 1;
            if let Some(flags) = crate::etcd::flags_in(&call) {
                assert_eq!(crate::etcd::wrong_flag_in(flags), None, "{script}");
                continue;
            }
            // xargs appends the key, and a configuration file gives the id.
            let is_partial = script.contains("xargs") || script.contains("--config");
            if let Err(error) = parser.try_get_matches_from_mut(rewrite_original(call)) {
                let lacks_argument = error.kind() == clap::error::ErrorKind::MissingRequiredArgument;
                assert!(is_partial && lacks_argument, "{script}: {error}");
            }
        }
    }
    assert!(calls > 100, "{calls}");
}

/// The page as `man` shows it on a narrow terminal. `None`: groff is not installed.
fn formatted(roff: &str) -> Option<String> {
    let mut groff = std::process::Command::new("groff");
    groff.args(["-man", "-Tutf8", "-P-cbou", "-rLL=40n"]);
    let mut groff = match groff.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn() {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        spawned => spawned.unwrap(),
    };
    // A page fits the buffers of the pipes.
    groff.stdin.take().unwrap().write_all(roff.as_bytes()).unwrap();
    Some(String::from_utf8(groff.wait_with_output().unwrap().stdout).unwrap())
}

#[test]
fn a_man_page_shows_each_example_as_it_must_be_typed() {
    let (program, pages) = (program(), man_pages::all().unwrap());
    let mut has_groff = true;
    for command in all_commands(&program) {
        let file_name = full_name(command).replace(' ', "-") + ".1";
        let roff = &pages.iter().find(|page| page.file_name == file_name).expect(&file_name).roff;
        let examples = examples_of(command);
        if examples.is_empty() {
            continue;
        }
        // Some versions of groff print these characters unchanged, and others don't.
        let source = roff.split_once(".SH EXAMPLES\n.nf\n").unwrap().1;
        assert!(!source.replace("\\-", "").contains(['-', '\'', '"', '`', '~', '^']), "{source}");
        let Some(page) = formatted(roff) else {
            has_groff = false;
            continue;
        };
        let after_heading = page.split_once("\nEXAMPLES\n").unwrap().1.trim_end();
        let (section, _footer) = after_heading.rsplit_once('\n').unwrap();
        assert_eq!(commands_in(section), lines_of(&examples), "{page}");
    }
    if !has_groff {
        let line = format!("SKIPPED {}: groff is not installed\n", std::thread::current().name().unwrap());
        // The test harness would hide the output of `eprintln!`, because the test passes.
        std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
}
