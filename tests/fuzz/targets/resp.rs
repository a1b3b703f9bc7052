//! Target for Redis's protocol, on a real store. The answers and the state must not depend on the pieces of the input.

use bytes::{Bytes, BytesMut};
use raftkv::api::{Error, Outcome, Reply, Request};
use raftkv::base::access::Caller;
use raftkv::base::limits::{ENVELOPE_VERSION_MAX, REDIS_LEVEL};
use raftkv::base::redis::ScriptCall;
use raftkv::base::{Command, CommandKind, Envelope, Instruction, InstructionResult};
use raftkv::kv::{CommandResult, PendingEffects, ScriptDraft, ScriptEffects, Store, View};
use raftkv::redis::{Abort, CommandRunner, Interpreter, Resp, RespValue, Script, ScriptStore, answer_script_call};
use raftkv::wire::protocol::{Next, Protocol};
use raftkv::{reads, wire};

pub fn resp_session(bytes: &[u8]) -> bool {
    let whole = converse(bytes, usize::MAX);
    assert_eq!(whole, converse(bytes, 1));
    whole.1 != Store::new().view().digest()
}

/// Returns the output, and the digest of the store.
fn converse(bytes: &[u8], piece_bytes: usize) -> (BytesMut, u64) {
    let mut resp = Resp::new(raftkv::net::resp_host(Default::default(), || 1 << 40), 0);
    let (mut store, mut input, mut output): (Store, BytesMut, BytesMut) = Default::default();
    store.on_level(REDIS_LEVEL);
    let mut pieces = bytes.chunks(piece_bytes);
    loop {
        match resp.next(&mut input, false) {
            Next::Reply(answer) => output.extend(answer),
            Next::Request { request, .. } => _ = resp.reply(&run(request, &mut store), &mut output),
            Next::Incomplete if pieces.len() > 0 => input.extend_from_slice(pieces.next().unwrap()),
            _ => return (output, store.view().digest()),
        }
    }
}

/// Each write goes through the codec of the log, which must accept it.
fn run(request: Request, store: &mut Store) -> Reply {
    let commands = match request {
        Request::Script(call) => return Reply { result: run_script(&call, store), leader: None },
        // A cluster without users ignores each login.
        Request::Login(_) => return Reply { result: Ok(Outcome::LoggedIn(Default::default())), leader: None },
        Request::Write(operation) => vec![operation.into()],
        Request::Routine(routine) if routine.demands().writes => vec![CommandKind::Routine(routine).into()],
        Request::Status | Request::Members => Vec::new(),
        read => return reads::reply(&reads::Permit::new(store.view(), Default::default(), &read).unwrap(), None),
    };
    let envelope =
        Envelope { version: ENVELOPE_VERSION_MAX, cluster_time_ms: 0, date_ms: 0, is_from_redis: false, commands };
    let entry = wire::encode_envelope(&envelope);
    assert!(entry.len() <= 2 + envelope.commands.iter().map(Command::cost_bytes).sum::<usize>());
    let mut result = Ok(Outcome::Writes { revision: store.view().revision(), written: Vec::new() });
    let mut results = Vec::new();
    store.apply_all(&wire::read_envelope(&entry).unwrap().commands, Some(&mut results));
    store.settle();
    if let Some(CommandResult::Routine(done)) = results.pop() {
        result = done.map(Outcome::Routine).map_err(|error| reads::routine_error(*error));
    }
    Reply { result, leader: None }
}

/// Each script runs its arguments as one command.
struct OneCommand;

impl Interpreter for OneCommand {
    fn compile(&mut self, _: &Bytes) -> Result<(), RespValue> {
        Ok(())
    }

    fn run(&mut self, script: Script<'_>, run_command: &mut CommandRunner<'_>) -> Result<RespValue, Abort> {
        if script.arguments.is_empty() { Ok(RespValue::OK) } else { run_command(script.arguments) }
    }
}

struct DraftStore<'a>(&'a mut ScriptDraft, View<'a>);

impl ScriptStore for DraftStore<'_> {
    fn check_time(&self) -> Result<(), Error> {
        Ok(())
    }

    fn run(&mut self, instruction: &Instruction) -> Result<Result<InstructionResult, Error>, Error> {
        self.0.run(self.1, &PendingEffects::default(), instruction).map(Ok).map_err(reads::routine_error)
    }
}

/// The call must survive its way to the leader. No other write comes between, so its conditions must hold.
fn run_script(call: &ScriptCall, store: &mut Store) -> Result<Outcome, Error> {
    assert_eq!(ScriptCall::decode(&call.encode()).as_ref(), Some(call));
    let (mut draft, host) = (ScriptDraft::new(0, Caller::NODE), raftkv::net::resp_host(Default::default(), || 1 << 40));
    let answer = answer_script_call(call, &mut OneCommand, &mut DraftStore(&mut draft, store.view()), &*host)?;
    let effects = draft.finish(store.view(), &mut PendingEffects::default(), 1).map_err(reads::routine_error)?;
    if let ScriptEffects::Routine(routine) = effects {
        let Outcome::Routine(result) = run(Request::Routine(routine.into()), store).result? else { unreachable!() };
        assert!(matches!(result.returned, InstructionResult::Branch { held: true, .. }), "{call:?}");
    }
    Ok(Outcome::Script(answer))
}
