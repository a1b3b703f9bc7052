//! Copies the manual's pages for the crate's documentation.
//!
//! The pages link to each other as files (`limits.md`), for people who read them in the repository. In the crate's
//! documentation each page is a module, and the same links lead to `../limits/index.html`. That documentation lacks the other
//! files of the repository, so a link to one of them keeps only its text.

use std::path::Path;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let output = env::var_os("OUT_DIR").expect("cargo sets it for build scripts");
    write(Path::new("."), Path::new(&output))
}

fn write(pages: &Path, output: &Path) -> io::Result<()> {
    for page in fs::read_dir(pages)? {
        let page = page?;
        let name = page.file_name().to_string_lossy().into_owned();
        if name.ends_with(".md") {
            fs::write(output.join(&name), link_modules(&fs::read_to_string(page.path())?))?;
        }
    }
    Ok(())
}

/// Replaces each `](NAME.md` by `](../NAME/index.html`, and each link to another file by its text.
fn link_modules(page: &str) -> String {
    let mut parts = page.split("](");
    let mut linked = parts.next().unwrap_or_default().to_string();
    for part in parts {
        let (target, text) = part.split_once(')').unwrap_or((part, ""));
        if (target.starts_with("../") || target.starts_with("examples/"))
            && let Some(opening_bracket) = linked.rfind('[')
        {
            linked.remove(opening_bracket);
            linked.push_str(text);
            continue;
        }
        let target = match target.split_once(".md") {
            Some((name, anchor)) if !name.contains(['/', ':']) => {
                format!("../{}/index.html{anchor}", name.replace('-', "_"))
            }
            _ => target.to_string(),
        };
        linked.extend(["](", &target, ")", text]);
    }
    linked
}
