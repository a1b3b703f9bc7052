//! Measures the loads that real clusters have for most of the day, far below saturation. raftkv, etcd and the relays take
//! turns. Only one system runs at a time, because an idle cluster costs processor time too.
//!
//! | file | job |
//! |---|---|
//! | `cases` | the list of the cases, and their names |
//! | `measurement` | measures one case on one system |
//! | `leases` | grants the leases, and checks that they have survived |
//! | `busy` | the processes that only compute |
//! | `results` | the table |

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use crate::heading::heading;
use crate::programs::{Programs, existing, installed};
use crate::systems::System;
use crate::{Common, Without, write_file};

pub mod busy;
pub mod cases;
mod leases;
mod measurement;
pub mod results;

use cases::{CASES, Case, is_relay};
use measurement::Measurement;
use results::Rounds;

const SETTINGS: &str = "3 new nodes for each measurement, defaults except etcd's quota of 8 GiB and raftkv's limit of \
                        2,048 HTTP connections; loopback; an open loop on one connection to the leader, in gRPC (relays: \
                        lines); 10,000 keys, values of 1 KiB; times, wakes, calls and bytes are sums over the nodes";

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  compare everyday --rounds 3 --seconds 10 --out results
  compare everyday --rounds 5 --seconds 3 --only 500-puts --without limit --raftkv=--spin-us=0

Names for --only, where SYSTEM is raftkv, etcd, threaded-relay or bare-relay:
  {50-puts,500-puts,busy-cores,3000-puts}/SYSTEM
  {idle,leases}/{raftkv,etcd}

The directory of --programs needs raftkv, and limit for the relays.")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// The etcd to compare with [default: from the search path]
    #[arg(long, value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// Leave a system out
    #[arg(long, value_enum, value_name = "SYSTEM", ignore_case = true)]
    without: Vec<Without>,
}

impl Arguments {
    /// The systems that take `case` in this run.
    fn systems_for(&self, case: Case) -> Vec<System> {
        let is_left_out = |system| match system {
            System::Etcd => self.without.contains(&Without::Etcd),
            _ => is_relay(system) && self.without.contains(&Without::Limit),
        };
        case.systems().filter(|system| !is_left_out(*system) && self.common.wants(&case.name_on(*system))).collect()
    }

    /// Looks only for the programs that this run needs.
    fn programs(&self) -> io::Result<Programs> {
        let systems: Vec<System> = CASES.into_iter().flat_map(|case| self.systems_for(case)).collect();
        if systems.is_empty() {
            return Err(io::Error::other("--without leaves out everything that --only names"));
        }
        let etcd = systems.contains(&System::Etcd).then(|| self.find_etcd()).transpose()?;
        let environment = &self.common.environment;
        let find = if systems.into_iter().any(is_relay) { Programs::find } else { Programs::find_raftkv };
        Ok(Programs { etcd, ..find(environment.programs.as_deref(), environment.raftkv.clone())? })
    }

    fn find_etcd(&self) -> io::Result<PathBuf> {
        let missing = || io::Error::other("etcd is not installed; name it with --etcd, or add --without etcd");
        existing(&self.etcd.clone().or_else(|| installed("etcd")).ok_or_else(missing)?)
    }
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let common = &arguments.common;
    let names: Vec<String> = CASES.iter().flat_map(|case| case.systems().map(|on| case.name_on(on))).collect();
    common.check(&names.iter().map(String::as_str).collect::<Vec<_>>())?;
    let programs = arguments.programs()?;
    let directory = common.environment.data_directory()?;
    let rounds = measure(arguments, &programs, directory.path())?;
    let versions: Vec<_> = [programs.raftkv.as_path()].into_iter().chain(programs.etcd.as_deref()).collect();
    let text = heading(common, &versions, directory.path(), SETTINGS) + &results::markdown(&rounds);
    println!("{text}");
    let Some(out) = &common.environment.out else { return Ok(()) };
    write_file(&out.join("everyday.md"), &text)?;
    write_file(&out.join("everyday.json"), &format!("{:#}\n", json!(rounds)))
}

/// The systems take each case directly after one another, so that a drift of the machine barely changes their ratios.
fn measure(arguments: &Arguments, programs: &Programs, directory: &Path) -> io::Result<Rounds> {
    let common = &arguments.common;
    let mut rounds = Rounds::new();
    for round in 1..=common.rounds {
        for case in CASES {
            let mut systems = arguments.systems_for(case);
            // The disk may still work for the last measurement, so no system always follows the same one.
            if round % 2 == 0 {
                systems.reverse();
            }
            for system in systems {
                let name = case.name_on(system);
                let measurement =
                    Measurement { work: case.work, system, duration: common.duration(), seed: round.into() };
                let figures = measurement
                    .take(programs, directory)
                    .map_err(|error| io::Error::other(format!("{name}: {error}")))?;
                eprintln!("round {round} of {}: {name}: {}", common.rounds, results::progress(case, &figures));
                rounds.entry(name).or_default().push(figures);
            }
        }
    }
    Ok(rounds)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::cases::{IDLE, SYSTEMS, USUAL_PUTS};
    use super::*;

    fn systems_for(case: Case, options: &str) -> Vec<System> {
        let words = ["compare", "everyday"].into_iter().chain(options.split_whitespace());
        let Some(crate::Command::Everyday(arguments)) = crate::Arguments::try_parse_from(words).unwrap().command else {
            panic!("the words name this command")
        };
        arguments.systems_for(case)
    }

    #[test]
    fn only_and_without_choose_the_systems_of_a_case() {
        assert_eq!(systems_for(USUAL_PUTS, ""), SYSTEMS);
        assert_eq!(systems_for(IDLE, ""), [System::Raftkv, System::Etcd]);
        assert_eq!(systems_for(USUAL_PUTS, "--without limit --without etcd"), [System::Raftkv]);
        assert_eq!(systems_for(USUAL_PUTS, "--only /etcd --only /bare"), [System::Etcd, System::Relay]);
        assert_eq!(systems_for(USUAL_PUTS, "--only idle"), []);
    }
}
