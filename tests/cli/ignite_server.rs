//! `leasehold import` with a real server of Apache Ignite 3.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use leasehold_test_util::{RunningProcess, send_signal};
use serde_json::json;

use crate::support::command::{command, json_of, leasehold, outputs_of, run_command};
use crate::support::flags::SLOW_STORE;
use crate::support::ignite::record;

/// Longest wait for a step of the server. It shares the processors with the other tests.
const TIMEOUT: Duration = Duration::from_secs(300);

/// These lower the processor time of a short run.
const JAVA_FLAGS: [&str; 2] = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"];

const OPENED_PACKAGES: &str = "java.lang java.lang.invoke java.lang.reflect java.io java.nio \
    java.math java.util java.time jdk.internal.misc jdk.internal.access sun.nio.ch";

const CLUSTER_CONFIGURATION: &str = r#"ignite {
    replication.leaseExpirationIntervalMillis: 8000
    schemaSync.maxClockSkewMillis: 300
    system.properties.metastorageCompactionDataAvailabilityTime: "600000"
    security.enabled: true
    security.authentication.providers.default {
        type: basic, users: [{ username: admin, password: xyzzy }]
    }
}"#;

fn run_tool(command: &mut Command) -> Vec<u8> {
    let output = command.output().expect("Java and Maven must be installed");
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Downloads Ignite, unless Maven has it already. Returns the class path.
fn download(folder: &Path) -> String {
    let file = folder.join("class-path");
    let mut maven = Command::new("mvn");
    maven.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/ignite"));
    maven.args(["-B", "-q", "dependency:build-classpath"]);
    maven.env("JDK_JAVA_OPTIONS", JAVA_FLAGS.join(" "));
    run_tool(maven.arg(format!("-Dmdep.outputFile={}", file.display())));
    fs::read_to_string(file).unwrap()
}

fn java(folder: &Path, class_path: &str) -> Command {
    let mut java = Command::new("java");
    java.current_dir(folder)
        .args(JAVA_FLAGS)
        .args(["-Xmx1g", "-cp", class_path]);
    // RocksDB unpacks its library there.
    java.arg(format!("-Djava.io.tmpdir={}", folder.display()));
    java
}

/// Starts a server that writes the file `log`. Returns the URL of its API.
fn start(folder: &Path, class_path: &str) -> (RunningProcess, String) {
    // The server binds them seconds later, so they are below the ports that the system gives to
    // other tests.
    let first = 12_000 + 3 * (std::process::id() % 2_000) as u16;
    let mut free = (first..20_000).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
    let [network, client, rest] = [(); 3].map(|()| free.next().unwrap());
    let configuration = json!({"ignite": {
        "network": {
            "port": network,
            "listenAddresses": ["127.0.0.1"],
            "nodeFinder": {"netClusterNodes": [format!("127.0.0.1:{network}")]},
            "membership": {"failurePingIntervalMillis": 1000},
        },
        "clientConnector": {"port": client, "listenAddresses": ["127.0.0.1"]},
        "rest": {"port": rest},
        "storage": {"profiles": {"default": {"engine": "aipersist", "sizeBytes": 256 << 20}}},
    }});
    fs::write(folder.join("node.conf"), configuration.to_string()).unwrap();
    let log = File::create(folder.join("log")).unwrap();
    let server = java(folder, class_path)
        .args(
            OPENED_PACKAGES
                .split(' ')
                .map(|package| format!("--add-opens=java.base/{package}=ALL-UNNAMED")),
        )
        .arg("-Dmicronaut.server.host=127.0.0.1")
        .arg("org.apache.ignite.internal.app.IgniteRunner")
        .args(["--node-name", "db", "--config-path"])
        .arg(folder.join("node.conf"))
        .arg("--work-dir")
        .arg(folder.join("work"))
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn();
    (
        RunningProcess(server.unwrap()),
        format!("http://127.0.0.1:{rest}"),
    )
}

#[test]
#[ignore = "needs Java and Maven"]
fn running_server_and_its_dump_are_imported() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let class_path = download(path);
    let (mut server, url) = start(path, &class_path);
    let log = || fs::read_to_string(path.join("log")).unwrap_or_default();
    let wait_for = |part: &str, attempt: &mut dyn FnMut() -> String| {
        let start = Instant::now();
        while let Some(text) = Some(attempt()).filter(|text| !text.contains(part)) {
            assert!(start.elapsed() < TIMEOUT, "{}\n{part}: {text}", log());
            std::thread::sleep(Duration::from_millis(500));
        }
    };
    let import = ["import", "--ignite", &url];
    wait_for("not initialized", &mut || outputs_of(path, 1, &import));
    let agent = ureq::Agent::config_builder()
        .proxy(None)
        .build()
        .new_agent();
    let init = json!({"metaStorageNodes": ["db"], "clusterName": "test", "clusterConfiguration": CLUSTER_CONFIGURATION});
    wait_for("Ok(200)", &mut || {
        let answer = agent
            .post(format!("{url}/management/v1/cluster/init"))
            .send_json(&init);
        format!("{:?}", answer.map(|response| response.status()))
    });
    wait_for("Lease accepted", &mut || log());
    wait_for("25 of 0 tables and 1 distribution zone", &mut || {
        let mut import = command(path, &import);
        import
            .arg("--user=admin")
            .env("LEASEHOLD_IGNITE_PASSWORD", "xyzzy");
        run_command(&mut import).both_outputs()
    });
    let text = leasehold(path, &["import", "--ignite", &url, "--data=other"]).both_outputs();
    assert!(text.contains("requires a login"), "{text}");

    // A graceful stop flushes the metastorage.
    send_signal(server.0.id(), "TERM");
    wait_for("Some", &mut || format!("{:?}", server.0.try_wait()));
    let record = record(&folder);
    let names = ["lease-interval", "max-skew", "detection", "retain"];
    assert_eq!(
        json!(names.map(|name| &record.settings.chosen[name])),
        json!(["8s", "300ms", "6500ms", "10m"])
    );
    assert_eq!(json!(record.ignite.zone_names), json!({"0": "Default"}));
    let plan = json_of(
        path,
        0,
        &format!("plan --data leasehold-data {SLOW_STORE} --json"),
    );
    assert_eq!(plan["settings"]["values"]["detection"], "6500ms");

    let rocksdb = class_path
        .split(':')
        .find(|path| path.contains("rocksdbjni"))
        .unwrap();
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/examples/Dump.java");
    let dump = run_tool(java(path, rocksdb).args([program, "work/metastorage/db"]));
    fs::write(path.join("dump"), dump).unwrap();
    let summary = json_of(path, 0, "import dump --data dumped --json");
    assert_eq!(summary["nodes"], json!(["db"]));
    let expected =
        json!({"lease_interval_ms": 8000, "max_skew_ms": 300, "acceptance_limit_ms": 120_000});
    assert_eq!(summary["configured"], expected);
}
