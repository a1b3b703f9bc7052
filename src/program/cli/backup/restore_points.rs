//! Words the restore points of a continuous backup, and the warnings and errors of the search for one.

use std::path::Path;

use clap::Args;
use raftkv_backup::continuous::{
    EarlierCluster, Fallback, LostAccess, MovedKeySpace, NearestPoints, RecoveryTarget, ReplayPosition, RestorePoint,
    RestoredUsers, SearchError, SearchPurpose, SearchWarning, state_at,
};
use raftkv_base::Revision;
use raftkv_kv::Store;
use raftkv_wire::{Quotes, key_text};
use serde_json::{Value, json};

use super::file::{Refusal, TerminalObserver};
use super::key_args::KeyArgs;
use crate::output::print_error;
use crate::output::readable::precise_date;
use crate::when::When;

/// Most users that a warning names.
const NAMED_USERS_MAX: usize = 10;
const AMBIGUOUS_MOMENT: &str = "ambiguous_moment";

// The option that `restore` shares with `backup --from`. This is no doc comment, because clap would show it as their description.
#[derive(Args, Debug)]
pub struct UsersArgs {
    /// With --to: also take the users, passwords, tokens, roles and quotas of that moment, and its mode of authentication.
    /// Removed users then come back, and a later home or Redis prefix confines nobody [default: keep the latest ones in the
    /// backup]
    #[arg(long, requires = "to")]
    old_users: bool,
}

impl UsersArgs {
    pub fn purpose(&self) -> SearchPurpose {
        SearchPurpose::Restore(if self.old_users { RestoredUsers::OfMoment } else { RestoredUsers::Latest })
    }
}

/// Builds the state at `when`, or else the latest state. Prints the warnings of the search.
pub fn find(
    directory: &Path,
    when: Option<When>,
    keys: &KeyArgs,
    purpose: SearchPurpose,
) -> Result<(Store, ReplayPosition), Refusal> {
    let target = match when {
        Some(When::Revision(revision)) => RecoveryTarget::Revision(revision),
        Some(When::Date { unix_ms }) => RecoveryTarget::Date(unix_ms),
        None => RecoveryTarget::End,
    };
    let warn = |warning| print_error(&warning_text(warning, purpose));
    state_at(directory, target, purpose, keys.keyring(), &TerminalObserver, &warn).map_err(|error| match error {
        SearchError::Unreadable(error) => error.into(),
        SearchError::SeveralHistories(ends) => {
            let message = format!(
                "{} has several clusters or histories, and {} fits more than one; name a date, or move the unwanted files away; {}",
                directory.display(),
                when.map_or("the latest moment".to_string(), wanted_text),
                advice_for_each(&ends, purpose)
            );
            Refusal { code: AMBIGUOUS_MOMENT, message }
        }
        SearchError::AmbiguousDate { first, last } => {
            let date = wanted_text(when.expect("only a date can be ambiguous"));
            Refusal { code: AMBIGUOUS_MOMENT, message: ambiguous_date_text(&date, first, last) }
        }
        error @ SearchError::NoLatestRoot => {
            let message = format!(
                "{error}, because they have no user root with the role root; to restore the users of this moment, add --old-users"
            );
            Refusal { code: "refused", message }
        }
        error @ SearchError::LatestAccessUnknown => {
            let message = format!("{error}; to accept the users of this moment, add --old-users, and check them afterwards");
            Refusal { code: "refused", message }
        }
        SearchError::NotFound(nearest) => {
            let wanted = when.map_or("its end, because damage hides the latest changes".to_string(), wanted_text);
            let nearest = nearest_text(nearest, purpose);
            let message = format!("{} can't restore {wanted}; {nearest}", directory.display());
            Refusal { code: "no_such_moment", message }
        }
    })
}

pub fn point_text(point: RestorePoint) -> String {
    format!("revision {} ({})", point.revision, precise_date(point.date_ms))
}

pub fn point_json(point: RestorePoint) -> Value {
    json!({ "revision": point.revision.0, "date_ms": point.date_ms })
}

/// A date as the options take it, to the millisecond.
fn exact_date(date_ms: u64) -> String {
    format!("@{}.{:03}", date_ms / 1000, date_ms % 1000)
}

fn wanted_text(when: When) -> String {
    match when {
        When::Revision(revision) => format!("revision {revision}"),
        When::Date { unix_ms } => precise_date(unix_ms),
    }
}

/// The refusal of a date, for a backup and for the cluster's history.
pub fn ambiguous_date_text(date: &str, first: Revision, last: Revision) -> String {
    format!(
        "a leader's clock has gone back, so {date} (local time) fits both revision {first} and revision {last}; name a revision"
    )
}

fn nearest_text(NearestPoints { before, after, fallback }: NearestPoints, purpose: SearchPurpose) -> String {
    match (before, after.map(point_text)) {
        (Some(before), Some(after)) if purpose != SearchPurpose::Keys => {
            format!("the nearest moments are {} and {after}; {}", point_text(before), advice(fallback, before))
        }
        (Some(before), Some(after)) => format!("the nearest moments are {} and {after}", point_text(before)),
        (Some(before), None) if matches!(fallback, Fallback::ByDate) => {
            format!("the latest moment is {}; with --old-users, {}", point_text(before), advice(fallback, before))
        }
        (Some(before), None) => format!("the latest moment is {}; {}", point_text(before), advice(fallback, before)),
        (None, Some(after)) => format!("the earliest moment is {after}"),
        (None, None) => "raftkv verify shows its damage".to_string(),
    }
}

/// Says how to restore `point`.
fn advice(fallback: Fallback, point: RestorePoint) -> String {
    match fallback {
        Fallback::ByRevision => "to take it, name its revision".to_string(),
        Fallback::Ambiguous => "choose the cluster first: raftkv verify shows the moments of each".to_string(),
        Fallback::Latest => "to take it, leave out --to".to_string(),
        Fallback::ByDate => format!(
            "--to {} takes revision {}, but lacks all later changes, perhaps also of users and authentication",
            exact_date(point.date_ms),
            point.revision
        ),
    }
}

fn warning_text(warning: SearchWarning, purpose: SearchPurpose) -> String {
    match warning {
        SearchWarning::Skipped(error) => error.to_string(),
        SearchWarning::FromEarlierCluster(cluster) => format!("this moment belongs to the earlier cluster {cluster}"),
        SearchWarning::FromNewerCluster { series, earlier } => format!(
            "warning: the latest moment belongs to a newer cluster or history ({series}) than the rest of the directory, and may \
             lack the earlier keys and users; {}",
            advice_for_each(&earlier, purpose)
        ),
        SearchWarning::UnprovenGap(EarlierCluster { last_date_ms, .. }) => format!(
            "warning: this moment follows a gap{}, and the continuity is unproven; if the nodes were reset to old copies then, it \
             lacks earlier writes; see raftkv manual backups#gaps",
            last_date_ms.map_or_default(|date_ms| format!(" that begins at {}", exact_date(date_ms)))
        ),
        SearchWarning::LatestAccessKept => {
            "the users, secrets, roles or quotas have changed since this moment, and the result has the latest ones; \
             --old-users takes those of the moment"
                .to_string()
        }
        SearchWarning::LostAccess(loss) => lost_access_text(&loss),
        SearchWarning::MovedKeySpace(space) => moved_key_space_text(&space),
    }
}

fn advice_for_each(clusters: &[EarlierCluster], purpose: SearchPurpose) -> String {
    Vec::from_iter(clusters.iter().map(|cluster| cluster_advice(cluster, purpose))).join("; ")
}

fn cluster_advice(EarlierCluster { series, last_date_ms }: &EarlierCluster, purpose: SearchPurpose) -> String {
    match last_date_ms.filter(|_| purpose != SearchPurpose::Keys) {
        Some(date_ms) => format!("--to {} restores the end of the cluster {series}", exact_date(date_ms)),
        None => format!("raftkv verify shows the moments of the cluster {series}"),
    }
}

fn moved_key_space_text(MovedKeySpace { user, earlier, latest, is_restored }: &MovedKeySpace) -> String {
    let subject = user.as_ref().map_or("the Redis prefix".to_string(), |user| format!("the home of the user {user:?}"));
    let [earlier, latest] = [earlier, latest]
        .map(|prefix| if prefix.is_empty() { "none".to_string() } else { key_text(prefix, Quotes::Always) });
    let result = if *is_restored {
        format!("{earlier}, as at this moment")
    } else {
        format!("{latest}, so its clients see other keys than at this moment")
    };
    format!("warning: {subject} has changed from {earlier} to {latest} since this moment; the result has {result}")
}

fn lost_access_text(loss: &LostAccess) -> String {
    let mut warning = "warning: this moment lacks later changes of users, secrets, roles or quotas".to_string();
    if loss.disables_authentication {
        warning += "; authentication was turned on later, so the new cluster is open to everybody";
    }
    if !loss.revived_users.is_empty() {
        let named = Vec::from_iter(loss.revived_users.iter().take(NAMED_USERS_MAX).map(|name| format!("{name:?}")));
        let more = if loss.revived_users.len() > NAMED_USERS_MAX { " and others" } else { "" };
        warning += &format!("; removed users are back: {}{more}", named.join(", "));
    }
    warning + "; repeat these changes before clients connect"
}
