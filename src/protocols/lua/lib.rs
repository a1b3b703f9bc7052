//! The Lua 5.1 interpreter for Redis's `EVAL`. It answers like Redis 7.0, and runs on the caller's thread.
//!
//! Scripts of all users share one Lua state. Each run gets new globals and new read-only proxies of the libraries.
//! So no script can leave anything for a later one. A script cannot reach files, processes, bytecode or coroutines.
//!
//! A script that passes a limit ends in an [`Abort`](raftkv_redis::Abort), and the state is then replaced.
//! A hook counts the instructions and reads the clock. Lua's C functions run without the hook. The prelude therefore
//! guards or replaces each function whose time can grow faster than the script's memory.
//!
//! | file | content |
//! |---|---|
//! | `engine` | the state, the compiled scripts, and the course of one run |
//! | `budget` | the limits of one run, and the hook |
//! | `errors` | errors on their way through Lua, and their lines |
//! | `commands` | `redis.call` and `redis.pcall` |
//! | `to_lua`, `answer` | a command's answer as a Lua value; a script's value as an answer |
//! | `library`, `arguments`, `numbers` | the functions in Rust; the checks of their arguments; numbers as text |
//! | `pattern`, `strings` | Lua's patterns, with a count of steps; the searches that use them |
//! | `json_decode`, `json_encode` | `cjson` |
//! | `build.rs`, `string_hash.h` | builds Lua with a hash that covers every byte of a string |
//! | `prelude/*.lua` | the libraries and the globals that a script sees; the reports of the collector |
//!
//! # Published flaws of Lua 5.1 and of its libraries in Redis
//!
//! | flaw | how it is closed |
//! |---|---|
//! | CVE-2014-5461: stack overflow in a function with `...` | The vendored source has the repair. |
//! | CVE-2025-49844: the parser's chunk name is freed | Not repaired in C. The engine keeps the name alive, and scripts cannot call the parser. |
//! | CVE-2025-46817: overflow in `unpack` | Not repaired in C. The prelude checks the range first. |
//! | CVE-2025-46818: shared metatables and environments | The metatable of strings is hidden. `getfenv`, `setfenv` and `newproxy` are absent. |
//! | CVE-2025-46819: overflow in a long string's delimiter | Not repaired in C. It needs 2 GiB of source, far above [`SOURCE_BYTES_MAX`]. |
//! | CVE-2024-46981: a script's finalizer runs while the state closes | A script cannot create userdata or tune the collector. |
//! | CVE-2022-24834, CVE-2024-31449: overflows in `cjson` and `bit.tohex` | Both libraries are written anew, without C. |
//! | Crafted bytecode; flaws of `load` and its reader | Source is loaded as text only. Scripts have no function that loads code. |
//! | Unbounded recursion in patterns | The matcher is written in Rust, and bounds its depth. |

mod answer;
mod arguments;
mod budget;
mod commands;
mod engine;
mod errors;
mod json_decode;
mod json_encode;
mod library;
mod numbers;
mod pattern;
mod strings;
#[cfg(test)]
mod tests;
mod to_lua;

use std::time::Duration;

use raftkv_redis::Interpreter;

/// The time of one run, including its commands.
pub const TIME_MAX: Duration = Duration::from_secs(1);
/// The steps of one run. A step is an instruction of Lua, or similar work in a library.
pub const STEPS_MAX: u64 = 100_000_000;
/// The memory of the Lua state, including garbage that is not collected yet.
pub const MEMORY_BYTES_MAX: usize = 64 << 20;
/// The compiler runs without the hook, and takes quadratic time for some sources.
pub const SOURCE_BYTES_MAX: usize = 64 << 10;
/// The size of a script's answer. Each value counts 16 bytes in addition to its text.
pub const ANSWER_BYTES_MAX: usize = 8 << 20;
/// How deeply the tables of an answer may nest.
pub const ANSWER_DEPTH_MAX: usize = 100;
/// The words of one command, including its name. mlua can hold fewer than 8,000 values at once.
pub const COMMAND_WORDS_MAX: usize = 7_500;
/// The size of all words of one command.
pub const COMMAND_BYTES_MAX: usize = 8 << 20;
/// How deeply the arrays and objects of `cjson` may nest. Redis has the same limit.
pub const JSON_DEPTH_MAX: usize = 1_000;
/// How many captures and repetitions of a pattern may be in progress at once.
pub const PATTERN_DEPTH_MAX: usize = 200;

/// The calling thread needs a stack of 2 MiB, which is Rust's default.
pub fn interpreter() -> Box<dyn Interpreter> {
    Box::new(engine::Engine::new(budget::Limits { time: TIME_MAX, steps: STEPS_MAX }))
}
