//! Connecting to etcd: unreachable servers, users and permissions, TLS.

use std::time::Duration;

use leasehold::internals::metastorage::etcd::EtcdStore;
use leasehold::internals::metastorage::etcd_options::{EtcdOptions, User};
use leasehold::internals::metastorage::store::{Metastorage, StoreError};

use super::put;
use crate::support::etcd::{Etcd, certificate};

fn user(name: &str, password: &str) -> Option<User> {
    let (name, password) = (name.to_owned(), password.to_owned());
    Some(User { name, password })
}

/// The error of opening a store, or of its first write.
fn connection_error(options: &EtcdOptions) -> String {
    match EtcdStore::open(options).map(|store| put(&store, "a", b"")) {
        Err(StoreError::Unavailable(error)) | Ok(Err(StoreError::Unavailable(error))) => error,
        Ok(result) => panic!("{result:?}"),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn silent_or_missing_server_is_reported() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("etcd://{}", listener.local_addr().unwrap())
        .parse()
        .unwrap();
    // The listener accepts connections, but sends no replies.
    let silent = EtcdOptions {
        timeout: Duration::from_millis(300),
        ..EtcdOptions::new(address)
    };
    let error = connection_error(&silent);
    assert!(error.contains("no answer"), "{error}");
    drop(listener);
    let error = connection_error(&silent);
    assert!(error.contains(&silent.address.members[0]), "{error}");
}

#[test]
#[ignore = "needs etcd"]
fn user_needs_the_password_and_permissions() {
    let etcd = Etcd::start(&[]);
    drop(etcd.open("ours"));
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "role add keeper",
        "role grant-permission keeper --prefix=true readwrite ours/",
        "user add keeper:word",
        "user grant-role keeper keeper",
        "auth enable",
    ] {
        etcd.etcdctl(&command.split(' ').collect::<Vec<_>>());
    }
    let options = |prefix, user| EtcdOptions {
        user,
        ..etcd.options(prefix)
    };
    let keeper = EtcdStore::open(&options("ours", user("keeper", "word"))).unwrap();
    let mut watch = keeper.watch(b"", 1).unwrap();
    let revision = put(&keeper, "a", b"").unwrap().revision;
    let event = watch.next(Duration::ZERO).unwrap();
    assert_eq!(event.map(|event| event.revision), Some(revision));
    keeper.compact(revision).unwrap();

    for (prefix, user, expected) in [
        ("ours", None, "--user"),
        ("ours", user("keeper", "xyzzy"), "authentication failed"),
        ("ours", user("nobody", "word"), "authentication failed"),
        ("theirs", user("keeper", "word"), "permission denied"),
    ] {
        let error = connection_error(&options(prefix, user));
        assert!(error.contains(expected), "{error}");
        assert!(!error.contains("xyzzy"), "{error}");
    }
    let debug = format!("{:?}", options("ours", user("keeper", "xyzzy")));
    assert!(!debug.contains("xyzzy"), "{debug}");
}

#[test]
#[ignore = "needs etcd"]
fn tls_requires_ca_and_client_certificate() {
    let etcd = Etcd::with_tls();
    let options = EtcdOptions {
        cacert: Some(certificate("ca.pem")),
        cert: Some(certificate("member.pem")),
        key: Some(certificate("member.key")),
        ..etcd.options("tls")
    };
    let store = etcd.open_with(&options);
    let mut watch = store.watch(b"", 1).unwrap();
    let revision = put(&store, "a", b"").unwrap().revision;
    let event = watch.next(Duration::ZERO).unwrap();
    assert_eq!(event.map(|event| event.revision), Some(revision));
    assert_eq!(store.request_limit(), 1_572_864);
    // etcd refuses a client without a certificate. The store refuses a server with an unknown authority.
    for (cacert, cert, key) in [
        (options.cacert.clone(), None, None),
        (None, options.cert.clone(), options.key.clone()),
    ] {
        let mut options = etcd.options("tls");
        options.address.tls = true;
        options.timeout = Duration::from_secs(5);
        (options.cacert, options.cert, options.key) = (cacert, cert, key);
        println!("{}", connection_error(&options));
    }
}
