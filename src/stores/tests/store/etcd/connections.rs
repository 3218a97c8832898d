//! Connecting to etcd: unreachable servers, users and permissions, TLS.

use std::time::Duration;

use leasehold_metastorage::store::{Metastorage, StoreError};
use leasehold_stores::etcd::EtcdStore;
use leasehold_stores::etcd_options::{EtcdOptions, User};
use leasehold_test_util::etcd::{Etcd, certificate, put};
use leasehold_test_util::{TIMEOUT, wait_until};

fn user(name: &str, password: &str) -> Option<User> {
    let (name, password) = (name.to_owned(), password.to_owned());
    Some(User { name, password })
}

/// The error of opening a store, or of its first write.
fn connection_error(options: &EtcdOptions) -> String {
    match EtcdStore::open(options).map(|store| put(&store, "a", b"")) {
        Err(StoreError::Unavailable(error)) | Ok(Err(StoreError::Unavailable(error))) => {
            error.to_string()
        }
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
    etcd.enable_users(&["ours/"]);
    let options = |prefix, user| EtcdOptions {
        user,
        ..etcd.options(prefix)
    };
    let keeper = EtcdStore::open(&options("ours", user("keeper", "word"))).unwrap();
    let mut watch = keeper.watch(b"", 1).unwrap();
    let revision = put(&keeper, "a", b"").unwrap().revision;
    let event = watch.next(Duration::ZERO).unwrap();
    assert_eq!(event.map(|event| event.revision), Some(revision));

    // Whether this user may compact depends on the version of etcd.
    let may_compact = keeper.may_compact().unwrap();
    assert_eq!(keeper.compacted_revision(), Ok(0));
    let compaction = ["--user=keeper:word", "compaction", &revision.to_string()];
    assert_eq!(may_compact, etcd.try_etcdctl(&compaction));
    match keeper.compact(revision) {
        Ok(()) => assert!(may_compact),
        Err(error) => assert!(!may_compact && error.to_string().contains("role `root`")),
    }
    let root = EtcdStore::open(&options("ours", user("root", "secret"))).unwrap();
    assert_eq!(root.may_compact(), Ok(true));
    assert_eq!(keeper.quota_usage().unwrap().quota_bytes, 2 << 30);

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
    assert_eq!(store.max_write_bytes(), 1_572_864);
    assert_eq!(store.quota_usage().unwrap().quota_bytes, 2 << 30);
    // etcd refuses a client without a certificate. The store refuses a server with an unknown
    // authority.
    for (cacert, cert, key) in [
        (options.cacert.clone(), None, None),
        (None, options.cert.clone(), options.key.clone()),
    ] {
        let mut options = etcd.options("tls");
        options.address.tls = true;
        options.timeout = Duration::from_secs(5);
        options.cacert = cacert;
        options.cert = cert;
        options.key = key;
        println!("{}", connection_error(&options));
    }
}

#[test]
#[ignore = "needs etcd"]
fn requests_and_watches_share_one_login_with_the_present_password() {
    let etcd = Etcd::start(&[]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let store = etcd.open_with(&EtcdOptions {
        user: user("root", "old"),
        password_file: Some(file.path().to_owned()),
        ..etcd.options("ours")
    });
    let logins = || {
        let response = ureq::get(format!("http://{}/metrics", etcd.endpoint(0))).call();
        let metrics = response.unwrap().body_mut().read_to_string().unwrap();
        let line = metrics
            .lines()
            .find(|line| line.contains("started_total{grpc_method=\"Authenticate\""));
        line.unwrap()
            .rsplit(' ')
            .next()
            .unwrap()
            .parse::<u32>()
            .unwrap()
    };
    // Each round makes the store's token invalid, so that it must log in again. The first enables
    // authentication, and the second creates the user anew with another password.
    for (password, before) in [
        ("old", &[][..]),
        ("new", &["--user root:old auth disable", "user delete root"]),
    ] {
        let add = format!("user add root:{password}");
        for command in before
            .iter()
            .chain(&[&add, "user grant-role root root", "auth enable"])
        {
            etcd.etcdctl(&command.split(' ').collect::<Vec<_>>());
        }
        std::fs::write(&file, password).unwrap();
        let before = logins();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    let revision = put(&store, "a", b"").unwrap().revision;
                    assert!(
                        store
                            .watch(b"", revision)
                            .unwrap()
                            .next(TIMEOUT)
                            .unwrap()
                            .is_some()
                    );
                });
            }
        });
        assert_eq!(logins(), before + 1);
    }
}

#[test]
#[ignore = "needs etcd"]
fn new_connections_use_the_present_tls_files() {
    let mut etcd = Etcd::with_tls();
    let file = tempfile::NamedTempFile::new().unwrap();
    let trust = |name| {
        std::fs::copy(certificate(name), &file).unwrap();
    };
    trust("ca.pem");
    let store = etcd.open_with(&EtcdOptions {
        cacert: Some(file.path().to_owned()),
        cert: Some(certificate("member.pem")),
        key: Some(certificate("member.key")),
        ..etcd.options("tls")
    });
    let removals: [&dyn Fn(); 3] = [
        &|| trust("member.pem"),
        &|| std::fs::write(&file, "").unwrap(),
        &|| std::fs::remove_file(&file).unwrap(),
    ];
    for remove_authority in removals {
        remove_authority();
        etcd.kill_member(0);
        assert!(store.revision().is_err());
        etcd.start_member(0);
        wait_until("etcd is not trusted", || {
            store
                .revision()
                .is_err_and(|error| error.to_string().contains("certificate"))
        });
        trust("ca.pem");
        wait_until("etcd is trusted again", || store.revision().is_ok());
    }
}

#[test]
#[ignore = "needs etcd"]
fn token_of_a_longer_log_is_replaced() {
    let enable_users = |etcd: &Etcd, writes| {
        let store = etcd.open("other");
        for _ in 0..writes {
            put(&store, "a", b"").unwrap();
        }
        for command in [
            "user add root:word",
            "user grant-role root root",
            "auth enable",
        ] {
            etcd.etcdctl(&command.split(' ').collect::<Vec<_>>());
        }
    };
    let mut etcd = Etcd::start(&[]);
    enable_users(&etcd, 50);
    let store = etcd.open_with(&EtcdOptions {
        user: user("root", "word"),
        ..etcd.options("ours")
    });
    etcd.kill_member(0);
    std::fs::remove_dir_all(etcd.data(0)).unwrap();
    etcd.start_member(0);
    enable_users(&etcd, 0);
    store.revision().unwrap();
}

#[test]
#[ignore = "needs etcd"]
fn requests_pass_over_a_learner() {
    let mut etcd = Etcd::start(&[]);
    drop(etcd.open("ours"));
    etcd.add_learner();
    let address = format!("etcd://{},{}/ours", etcd.endpoint(1), etcd.endpoint(0));
    let options = EtcdOptions {
        address: address.parse().unwrap(),
        ..etcd.options("ours")
    };
    // Each new store sends its first request to the learner.
    let store = || EtcdStore::new(&options).unwrap();
    let revision = put(&store(), "a", b"").unwrap().revision;
    assert_eq!(store().revision(), Ok(revision));
    let event = store().watch(b"", 1).unwrap().next(TIMEOUT).unwrap();
    assert_eq!(event.map(|event| event.revision), Some(revision));
    assert_eq!(store().may_compact(), Ok(true));
    store().compact(revision).unwrap();
}
