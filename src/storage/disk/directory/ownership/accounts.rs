//! The users in `/etc/passwd`. The packaged program is linked statically, and so can't use the system's name services.

/// The fields of the user's line. `None`: the file does not list the user, as in most containers.
fn fields_of(user: u32) -> Option<Vec<String>> {
    let text = std::fs::read_to_string("/etc/passwd").ok()?;
    let line = text.lines().find(|line| line.split(':').nth(2) == Some(&user.to_string()))?;
    Some(line.split(':').map(str::to_string).collect())
}

/// `user raftkv`, or `user 5001`.
pub(super) fn describe_user(user: u32) -> String {
    let name = fields_of(user).and_then(|fields| fields.into_iter().next());
    format!("user {}", name.unwrap_or_else(|| user.to_string()))
}

#[cfg(target_os = "linux")]
pub(super) fn primary_group(user: u32) -> Option<u32> {
    fields_of(user)?.get(3)?.parse().ok()
}
