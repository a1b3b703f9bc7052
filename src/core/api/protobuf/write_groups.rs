//! Write groups and their results, in frames. `raftkv_api::write_group` describes groups.

use bytes::Bytes;
use prost::Message;

use super::fields::fields;
use super::frame::BadFrame;
use super::{convert, generated as proto};
use crate::requests::write_group::ROUTINE_RESULT_BYTES_MAX;
use crate::{Error, GroupAdmission, Outcome, WriteGroup};

pub fn group_to_proto(group: &WriteGroup) -> proto::Run {
    proto::Run {
        commands: Bytes::copy_from_slice(group.encoded()),
        all_or_none: group.admission == GroupAdmission::AllOrNone,
    }
}

pub fn group_from_proto(group: &proto::Run) -> Option<WriteGroup> {
    WriteGroup::decode(
        &group.commands,
        if group.all_or_none { GroupAdmission::AllOrNone } else { GroupAdmission::EachWrite },
    )
}

pub fn results_to_proto(results: &[Result<Outcome, Error>]) -> proto::RunDone {
    let encoded = |result| convert::result_to_response(result).encode_to_vec().into();
    proto::RunDone { results: results.iter().map(encoded).collect() }
}

/// The caller has limited the number of results, and of their actions.
pub fn results_from_proto(done: proto::RunDone) -> Result<Vec<Result<Outcome, Error>>, BadFrame> {
    let decoded = |result: Bytes| {
        if !is_small(&result) {
            return Err(BadFrame::new("the answer to a run has a result that no write of a run can have"));
        }
        convert::reply_from_proto(proto::ClientResponse::decode(result)?).map(|(_, reply)| reply.result)
    };
    done.results.into_iter().map(decoded).collect()
}

/// Whether the `ClientResponse` has only the fields of a small result. Others could make prost allocate much memory.
fn is_small(response: &[u8]) -> bool {
    fields(response).all(|field| match field.number {
        // The fields of all answers; the results of a put, a delete, a transaction, a lease and a script.
        ..=21 | 33 | 35 | 42 => true,
        38 => field.content.is_some_and(|routine| routine.len() <= ROUTINE_RESULT_BYTES_MAX),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use raftkv_base::Revision;

    use super::*;

    #[test]
    fn a_result_can_hold_no_group_and_no_listing() {
        let decoded = |outcome| results_from_proto(results_to_proto(&[Ok(outcome)]));
        let revision = Revision(1);
        assert_eq!(decoded(Outcome::Put { revision }), Ok(vec![Ok(Outcome::Put { revision })]));
        assert!(decoded(Outcome::WriteGroup(Vec::new())).is_err());
        assert!(decoded(Outcome::Keys { revision, keys: Vec::new(), more: false }).is_err());
    }
}
