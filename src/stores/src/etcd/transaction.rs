//! Converts our transactions into etcd's form for `client.rs`, and etcd's replies back.
//!
//! etcd allows 128 operations in a transaction (`--max-txn-ops`), but counts each nesting level by
//! itself. So a longer branch is sent as groups, each a nested transaction without conditions.

use etcd_client::{Compare, CompareOp, GetOptions, Txn, TxnOp, TxnOpResponse, TxnResponse};
use leasehold_metastorage::store::{
    Bytes, Condition, Entry, Op, Reason, ReasonKind, StoreError, Transaction,
};

use crate::etcd::namespace::{Namespace, to_signed};

/// etcd's default for `--max-txn-ops`. It limits the conditions of a transaction, and the
/// operations of a branch at each level of nesting.
pub(crate) const MAX_TXN_OPS: usize = 128;

/// Number of operations in each nested transaction, if a branch is too long for etcd and has to be
/// split. 64 such groups of 64 hold the 4,096 operations that a transaction may have.
const OPS_PER_GROUP: usize = MAX_TXN_OPS / 2;

pub(crate) fn build_txn(namespace: &Namespace, transaction: &Transaction) -> Txn {
    let conditions = transaction.conditions.iter();
    let conditions = conditions.map(|condition| match condition {
        Condition::Absent(key) => {
            Compare::create_revision(namespace.with_prefix(key), CompareOp::Equal, 0)
        }
        Condition::Value(key, value) => {
            Compare::value(namespace.with_prefix(key), CompareOp::Equal, value.to_vec())
        }
        Condition::ModRevision(key, revision) => {
            let revision = to_signed(*revision);
            Compare::mod_revision(namespace.with_prefix(key), CompareOp::Equal, revision)
        }
    });
    Txn::new()
        .when(conditions.collect::<Vec<_>>())
        .and_then(build_branch(namespace, &transaction.success))
        .or_else(build_branch(namespace, &transaction.failure))
}

fn build_branch(namespace: &Namespace, ops: &[Op]) -> Vec<TxnOp> {
    let ops = ops.iter().map(|op| match op {
        Op::Put(key, value) => TxnOp::put(namespace.with_prefix(key), value.to_vec(), None),
        Op::Delete(key) => TxnOp::delete(namespace.with_prefix(key), None),
        Op::Get(key) => TxnOp::get(namespace.with_prefix(key), Some(GetOptions::new())),
        Op::GetPrefix(prefix) => {
            let options = namespace.prefix_options(prefix);
            TxnOp::get(namespace.with_prefix(prefix), Some(options))
        }
    });
    let ops: Vec<_> = ops.collect();
    if ops.len() <= MAX_TXN_OPS {
        return ops;
    }
    let groups = ops.chunks(OPS_PER_GROUP);
    groups
        .map(|group| TxnOp::txn(Txn::new().and_then(group)))
        .collect()
}

/// What a transaction has read and changed, according to etcd's reply.
#[derive(Debug, Default)]
pub(crate) struct OpResults {
    /// Results of the read operations.
    pub reads: Vec<Option<Entry>>,
    /// The keys that were put, and the deleted keys that had existed.
    pub changed_keys: Vec<Bytes>,
}

/// Converts etcd's reply to a transaction.
///
/// # Errors
/// [`StoreError::UnknownOutcome`] if the reply does not match the transaction.
pub(crate) fn parse_reply(
    namespace: &Namespace,
    transaction: &Transaction,
    reply: &TxnResponse,
) -> Result<OpResults, StoreError> {
    let mismatch = || {
        let reason = "etcd's reply does not match the transaction";
        StoreError::UnknownOutcome(Reason::new(ReasonKind::Backend, reason))
    };
    let branch = if reply.succeeded() {
        &transaction.success
    } else {
        &transaction.failure
    };
    let mut replies = Vec::new();
    flatten(reply, &mut replies);
    if replies.len() != branch.len() {
        return Err(mismatch());
    }
    let mut results = OpResults::default();
    for (op, reply) in branch.iter().zip(replies) {
        match (op, reply) {
            (Op::Put(key, _), TxnOpResponse::Put(_)) => results.changed_keys.push(key.clone()),
            (Op::Delete(key), TxnOpResponse::Delete(reply)) => {
                if reply.deleted() > 0 {
                    results.changed_keys.push(key.clone());
                }
            }
            (Op::Get(_), TxnOpResponse::Get(reply)) => {
                let entry = reply.kvs().first().map(|pair| namespace.to_entry(pair));
                results.reads.push(entry);
            }
            (Op::GetPrefix(_), TxnOpResponse::Get(reply)) => {
                let entries = reply
                    .kvs()
                    .iter()
                    .map(|pair| Some(namespace.to_entry(pair)));
                results.reads.extend(entries);
            }
            _ => return Err(mismatch()),
        }
    }
    Ok(results)
}

fn flatten(reply: &TxnResponse, replies: &mut Vec<TxnOpResponse>) {
    for reply in reply.op_responses() {
        match reply {
            TxnOpResponse::Txn(group) => flatten(&group, replies),
            reply => replies.push(reply),
        }
    }
}
