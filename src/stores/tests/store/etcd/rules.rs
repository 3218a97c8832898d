//! Decisions of the client that need no server.
//!
//! They are not unit tests, because those would need another build of the crate for the feature
//! `etcd`.

use std::error::Error as _;

use etcd_client::Error;
use leasehold_metastorage::store::{ReasonKind, StoreError};
use leasehold_stores::etcd::{RequestError, should_defragment};
use tonic::{Code, Status};

fn classify(code: Code, text: &str) -> RequestError {
    Error::GRpcStatus(Status::new(code, text)).into()
}

/// The name of the class of an error, as `etcd-errors.txt` explains it.
fn class_of(error: &RequestError) -> &'static str {
    match error {
        RequestError::Unreachable(_) | RequestError::NotReady(_) => "next-member",
        RequestError::UnknownOutcome(_) | RequestError::LostWrite(_) => "unknown",
        RequestError::Compacted | RequestError::FutureRevision => "revision",
        RequestError::TooLarge(_) => "too-large",
        RequestError::NoSpace => "full",
        RequestError::Rejected(StoreError::Unavailable(reason)) => match reason.kind() {
            ReasonKind::BadOptions => "login",
            ReasonKind::PermissionDenied => "denied",
            _ => "wait",
        },
        RequestError::Rejected(StoreError::Invalid(_)) => "invalid",
        RequestError::Rejected(error) => panic!("a driver would not wait after {error}"),
    }
}

#[test]
fn each_error_of_etcd_is_classified() {
    let table = include_str!("../../data/etcd-errors.txt");
    let rows = table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    for row in rows {
        let (class, rest) = row.split_once(' ').unwrap();
        let (name, text) = rest.trim_start().split_once(' ').unwrap();
        let mut codes = (1..=16).map(Code::from_i32);
        let code = codes.find(|code| format!("{code:?}") == name).unwrap();
        assert_eq!(class_of(&classify(code, text.trim_start())), class, "{row}");
    }
}

#[test]
fn limit_for_requests_is_read_from_the_error() {
    let text = "grpc: received message larger than max (4712658 vs. 2097152)";
    let error = classify(Code::ResourceExhausted, text);
    assert_eq!(error, RequestError::TooLarge(Some(1_572_864)));
    let text = "grpc: received message larger than max";
    let error = classify(Code::ResourceExhausted, text);
    assert_eq!(error, RequestError::TooLarge(None));
}

#[test]
fn status_of_etcd_is_the_source_of_the_error() {
    let status = Status::new(Code::DataLoss, "etcdserver: corrupt cluster");
    let RequestError::Rejected(error) = Error::GRpcStatus(status).into() else {
        panic!("the request is not rejected");
    };
    assert!(
        error.to_string().contains("etcdctl alarm disarm"),
        "{error}"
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
