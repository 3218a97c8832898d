//! Decisions of the client that need no server.
//!
//! They are not unit tests, because those would need another build of the crate for the feature
//! `etcd`.

use std::error::Error as _;

use etcd_client::Error;
use leasehold_stores::etcd::{RequestError, should_defragment};
use tonic::{Code, Status};

#[test]
fn classifies_errors_by_outcome() {
    let classify = |code, text| RequestError::from(Error::GRpcStatus(Status::new(code, text)));
    let text = "grpc: received message larger than max (4712658 vs. 2097152)";
    let error = classify(Code::ResourceExhausted, text);
    assert_eq!(error, RequestError::TooLarge(Some(1_572_864)));
    let text = "grpc: received message larger than max";
    let error = classify(Code::ResourceExhausted, text);
    assert_eq!(error, RequestError::TooLarge(None));
    let text = "etcdserver: mvcc: database space exceeded";
    let error = classify(Code::ResourceExhausted, text);
    assert_eq!(error, RequestError::NoSpace);
    for text in [
        "etcdserver: request timed out",
        "etcdserver: leader changed",
    ] {
        let error = classify(Code::Unavailable, text);
        assert!(matches!(error, RequestError::UnknownOutcome(_)));
    }
    let error = classify(Code::Unavailable, "etcdserver: no leader");
    assert!(matches!(error, RequestError::NotReady(_)));
}

#[test]
fn status_of_etcd_is_the_source_of_the_error() {
    let status = Status::new(Code::DataLoss, "etcdserver: corrupt cluster");
    let RequestError::Rejected(error) = Error::GRpcStatus(status).into() else {
        panic!("the request is not rejected");
    };
    assert_eq!(
        error.to_string(),
        "the store is damaged: etcdserver: corrupt cluster"
    );
    let source: &Status = error.source().unwrap().downcast_ref().unwrap();
    assert_eq!(source.code(), Code::DataLoss);
}

#[test]
fn defragments_only_large_files_with_free_space() {
    assert!(should_defragment(1 << 30, 1 << 20, 1 << 20));
    assert!(!should_defragment(1 << 30, 1 << 29, 1 << 20));
    assert!(!should_defragment(1 << 30, 0, 1 << 20));
    assert!(!should_defragment(1 << 20, 1, 1 << 20));
}
