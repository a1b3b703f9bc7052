//! Draws the commands of Redis's clients. Each command states its meaning as an instruction, which the log and the model must confirm.

use raftkv_api::InstructionFault;

use super::draw_ttl;
use crate::prelude::*;

pub struct RedisCommand {
    /// The words, with spaces between them.
    pub line: Vec<u8>,
    pub meaning: Instruction,
    pub reply: ReplyWriter,
}

/// Writes a result in RESP.
pub type ReplyWriter = fn(&InstructionResult) -> String;

pub fn plain_reply(result: &InstructionResult) -> String {
    match result {
        InstructionResult::Done => "+OK\r\n".into(),
        InstructionResult::Nothing => "$-1\r\n".into(),
        InstructionResult::Number(number) => format!(":{number}\r\n"),
        InstructionResult::Value(value) => format!("${}\r\n{}\r\n", value.len(), String::from_utf8_lossy(value)),
        InstructionResult::Fault(InstructionFault::Overflow) => "-ERR increment or decrement would overflow\r\n".into(),
        InstructionResult::Fault(_) => "-ERR value is not an integer or out of range\r\n".into(),
        branch => array_reply(branch, std::iter::repeat(plain_reply as ReplyWriter)),
    }
}

pub fn array_reply(branch: &InstructionResult, writers: impl Iterator<Item = ReplyWriter>) -> String {
    let InstructionResult::Branch { results, .. } = branch else { unreachable!("{branch:?} is no branch") };
    let elements = String::from_iter(results.iter().zip(writers).map(|(result, write)| write(result)));
    format!("*{}\r\n{elements}", results.len())
}

fn first_reply(branch: &InstructionResult) -> String {
    let InstructionResult::Branch { results, .. } = branch else { unreachable!("{branch:?} is no branch") };
    plain_reply(results.first().unwrap_or(&InstructionResult::Nothing))
}

impl Workload<'_> {
    pub fn redis_read(&mut self) -> RedisCommand {
        let keys = self.several(1, 2, Self::any_key);
        let (name, meaning) = match &keys[..] {
            [key] => ("GET ", Instruction::Get(key.clone())),
            _ => ("MGET ", Instruction::all(keys.iter().cloned().map(Instruction::Get).collect())),
        };
        RedisCommand { line: [name.as_bytes(), &keys.join(&b' ')].concat(), meaning, reply: plain_reply }
    }

    pub fn redis_write(&mut self) -> RedisCommand {
        let key = self.shared_key();
        let number = self.number;
        let ms = draw_ttl(self.random).as_millis() as u64;
        let put = |expiry| Instruction::Put { key: key.clone(), value: number.to_string().into(), expiry };
        let command = |name: &str, arguments: String, meaning, reply| RedisCommand {
            line: [name.as_bytes(), b" ", &key, arguments.as_bytes()].concat(),
            meaning,
            reply,
        };
        let key = key.clone();
        match self.random.below(9) {
            0 | 1 => command("SET", format!(" {number}"), put(Expiry::Never), plain_reply as ReplyWriter),
            2 => command("SET", format!(" {number} PX {ms}"), put(Expiry::AfterMs(ms)), plain_reply),
            3 => command("SET", format!(" {number} KEEPTTL"), put(Expiry::Kept), plain_reply),
            4 => {
                let meaning = Instruction::when(vec![RoutineCondition::Absent(key)], vec![put(Expiry::AfterMs(ms))]);
                command("SET", format!(" {number} NX PX {ms}"), meaning, first_reply)
            }
            5 => {
                let meaning = Instruction::all(vec![Instruction::Retime { key, expiry: Expiry::AfterMs(ms) }]);
                command("PEXPIRE", format!(" {ms}"), meaning, first_reply)
            }
            6 => {
                let meaning = Instruction::all(vec![Instruction::Get(key.clone()), Instruction::Delete(key)]);
                command("GETDEL", String::new(), meaning, first_reply)
            }
            _ => {
                let amount = self.amount();
                command("INCRBY", format!(" {amount}"), Instruction::Add { key, amount }, plain_reply)
            }
        }
    }

    /// The commands between `MULTI` and `EXEC`.
    pub fn redis_transaction(&mut self) -> Vec<RedisCommand> {
        let mut commands = self.several(1, 3, Self::redis_write);
        commands.insert(self.random.index(commands.len() + 1), self.redis_read());
        commands
    }
}
