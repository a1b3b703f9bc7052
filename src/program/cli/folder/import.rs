//! `raftkv import DIR`: makes the keys below a prefix equal to the files of a folder, at one revision.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use clap::Args;
use raftkv_base::{Revision, counted};
use raftkv_client::Client;

use super::import_plan::{ImportPlan, OtherKeys};
use super::import_report::{print_plan, print_result};
use super::source_files::SourceFile;
use super::{check_prefix, source_files};
use crate::Exit;
use crate::failure::Failure;
use crate::input::confirmation;
use crate::output::values::ValuesArgs;

/// How often an import reads a folder that changes meanwhile.
const READINGS_MAX: usize = 3;

#[derive(Args, Debug)]
pub struct FolderImportArgs {
    /// With a directory: also delete the keys below --prefix that have no file, except the keys of leases
    #[arg(long, requires = "file")]
    delete: bool,

    /// With a directory: show the differences, change nothing, and exit with status 6 if there are any
    #[arg(long, requires = "file")]
    dry_run: bool,

    /// With a directory: ask no question
    #[arg(short, long, requires = "file")]
    yes: bool,

    #[command(flatten)]
    values: ValuesArgs,
}

impl FolderImportArgs {
    pub fn is_given(&self) -> bool {
        self.delete || self.dry_run || self.yes || self.values.is_given()
    }
}

pub struct FolderImport<'a> {
    pub folder: &'a Path,
    pub prefix: &'a [u8],
    pub options: &'a FolderImportArgs,
    pub json: bool,
}

impl FolderImport<'_> {
    pub fn run(&self, client: &mut Client) -> Result<Exit, Failure> {
        self.check_arguments()?;
        let plan = self.plan(client)?;
        let keys = plan.differences.len();
        let printed = print_plan(&plan, self.options.values.in_plan(), self.json);
        if printed != Exit::Done {
            return Ok(printed);
        }
        if self.options.dry_run {
            return Ok(if keys == 0 { Exit::Done } else { Exit::Unmet });
        }
        if keys > 0 && !self.options.yes {
            let question = format!("Change {}?", counted(keys as u64, "key", "keys"));
            confirmation::ask(&question).map_err(|why| Failure::new("declined", why))?;
        }
        let revision = if keys == 0 { plan.revision } else { write(client, &plan)? };
        Ok(print_result(keys, revision, self.json))
    }

    fn check_arguments(&self) -> Result<(), Failure> {
        if !self.folder.metadata().map_err(|error| source_files::unusable(self.folder, error))?.is_dir() {
            let name = self.folder.display();
            return Err(Failure::usage(format!(
                "{name} is a file; --delete, --dry-run, --show-values, --hide-values and --yes need a folder"
            )));
        }
        // An unset variable in a script gives an empty prefix, or only its slashes.
        if self.options.delete && self.prefix.iter().all(|byte| *byte == b'/') {
            return Err(Failure::usage(
                "--delete needs a --prefix with a name, because it could delete all other keys",
            ));
        }
        check_prefix(self.prefix)
    }

    /// git-sync and Kubernetes publish a version by switching a link, and then delete the old version. A plan that has read
    /// files meanwhile could match neither version. So a second search must find the same files as the first.
    fn plan(&self, client: &mut Client) -> Result<ImportPlan, Failure> {
        let search = || source_files::find(self.folder, self.prefix);
        let mut found = search();
        for _ in 0..READINGS_MAX {
            let plan = found.clone().and_then(|files| self.plan_for(client, files));
            if std::mem::replace(&mut found, search()) == found {
                return plan;
            }
        }
        Err(source_files::unusable(self.folder, "its files keep changing, so this import has changed nothing"))
    }

    fn plan_for(&self, client: &mut Client, files: BTreeMap<Bytes, SourceFile>) -> Result<ImportPlan, Failure> {
        // A failed checkout or a missing mount leaves an empty folder.
        if files.is_empty() {
            let why = "the folder has no file, so nothing has changed; raftkv delete --prefix deletes a whole prefix";
            return Err(source_files::unusable(self.folder, why));
        }
        let other_keys = if self.options.delete { OtherKeys::Delete } else { OtherKeys::Keep };
        ImportPlan::make(client, self.prefix, files, other_keys)
    }
}

/// Returns the revision of the import.
fn write(client: &mut Client, plan: &ImportPlan) -> Result<Revision, Failure> {
    let result = client.run_in_session(plan.routine())?;
    if result.returned.has_held() {
        return Ok(result.revision);
    }
    let message = "another client has changed the prefix since the comparison, so this import has changed nothing; run it \
                   again to see the new differences";
    Err(Failure { exit: Exit::Unmet, ..Failure::new("changed", message) })
}
