//! Serves the live page. The program embeds these files as they are, without a build step. They hold no data, and need no login.
//!
//! | file | content |
//! |---|---|
//! | `index.html`, `style.css`, `main.mjs` | the structure; the appearance; starts the modules below |
//! | `api`, `poll`, `types.d.mts` | sends requests; repeats them; the types of the responses, which `.ci/lint` checks |
//! | `login`, `route` | the token and the user's rights; the view, the node, the folder and the key in the address |
//! | `dom`, `bytes`, `format` | elements; keys and values as bytes; text for people |
//! | `cluster`, `health`, `problems` | polls the members; merges their problems; shows the headline and the problems |
//! | `overview`, `slow`, `chart`, `stages` | the view Overview |
//! | `load`, `sums` | polls and charts the members' load; adds up their samples |
//! | `keys`, `prefixes` | the view Keys |
//! | `editor`, `draft`, `value` | edits a key; reads the key for that; converts its value to text and back |
//! | `history` | restores a version |
//! | `access` | the view Access |

use super::response::HttpResponse;

/// The last two rules make the browser refuse each text that a script would insert as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The path, the content type and the content of each file.
const FILES: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("index.html")),
    ("/page/style.css", "text/css; charset=utf-8", include_str!("style.css")),
    ("/page/access.mjs", SCRIPT, include_str!("access.mjs")),
    ("/page/api.mjs", SCRIPT, include_str!("api.mjs")),
    ("/page/bytes.mjs", SCRIPT, include_str!("bytes.mjs")),
    ("/page/chart.mjs", SCRIPT, include_str!("chart.mjs")),
    ("/page/cluster.mjs", SCRIPT, include_str!("cluster.mjs")),
    ("/page/dom.mjs", SCRIPT, include_str!("dom.mjs")),
    ("/page/draft.mjs", SCRIPT, include_str!("draft.mjs")),
    ("/page/editor.mjs", SCRIPT, include_str!("editor.mjs")),
    ("/page/format.mjs", SCRIPT, include_str!("format.mjs")),
    ("/page/health.mjs", SCRIPT, include_str!("health.mjs")),
    ("/page/history.mjs", SCRIPT, include_str!("history.mjs")),
    ("/page/keys.mjs", SCRIPT, include_str!("keys.mjs")),
    ("/page/load.mjs", SCRIPT, include_str!("load.mjs")),
    ("/page/login.mjs", SCRIPT, include_str!("login.mjs")),
    ("/page/main.mjs", SCRIPT, include_str!("main.mjs")),
    ("/page/overview.mjs", SCRIPT, include_str!("overview.mjs")),
    ("/page/poll.mjs", SCRIPT, include_str!("poll.mjs")),
    ("/page/prefixes.mjs", SCRIPT, include_str!("prefixes.mjs")),
    ("/page/problems.mjs", SCRIPT, include_str!("problems.mjs")),
    ("/page/route.mjs", SCRIPT, include_str!("route.mjs")),
    ("/page/slow.mjs", SCRIPT, include_str!("slow.mjs")),
    ("/page/stages.mjs", SCRIPT, include_str!("stages.mjs")),
    ("/page/sums.mjs", SCRIPT, include_str!("sums.mjs")),
    ("/page/value.mjs", SCRIPT, include_str!("value.mjs")),
];

pub fn has_file(path: &str) -> bool {
    FILES.iter().any(|(known, ..)| *known == path)
}

pub fn file(path: &str) -> HttpResponse {
    let (_, content_type, content) =
        FILES.iter().find(|(known, ..)| *known == path).expect("the router has checked the path");
    HttpResponse::new(200, content_type, *content).with("Content-Security-Policy", POLICY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_imported_module_is_served() {
        for (path, _, content) in FILES {
            for line in content.lines().filter(|line| !line.contains("@import")) {
                let Some((_, module)) = line.split_once(" from \"./") else { continue };
                assert!(has_file(&format!("/page/{}", module.trim_end_matches("\";"))), "{path}: {line}");
            }
        }
    }
}
