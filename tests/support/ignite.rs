//! The recorded answers of Ignite clusters, a server that repeats them, and their import.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use leasehold_metadata::catalog::record::ClusterRecord;
use leasehold_metadata::records::cluster::read_catalog;
use serde_json::Value;
use tempfile::{TempDir, tempdir};

use super::cluster;
use super::command::outputs_of;
use super::folders::file_names;

/// `admin:xyzzy` in Base64.
pub const CREDENTIALS: &str = "YWRtaW46eHl6enk=";

/// A file in `tests/data/ignite/cluster`.
pub fn recorded_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/data/ignite/cluster")
        .join(name)
}

/// The dump of the cluster `three`.
pub fn dump_of_three() -> Vec<u8> {
    zstd::decode_all(File::open(recorded_file("three.ldb.txt.zst")).unwrap()).unwrap()
}

/// Serves the answers of a cluster, such as `three`, until the tests end. Returns the URL.
pub fn serve_recorded(cluster: &str) -> String {
    serve_answers(answers(cluster))
}

/// A new directory whose `leasehold-data` is the import of the answers of a cluster.
pub fn import_recorded(cluster: &str) -> TempDir {
    import(&serve_recorded(cluster), "", 0, "leasehold plan")
}

/// The answers of a cluster by the names of their files.
pub fn answers(cluster: &str) -> Value {
    let files = fs::read_dir(recorded_file(&format!("rest-{cluster}"))).unwrap();
    let answers = files.map(|file| {
        let path = file.unwrap().path();
        let answer: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        (
            path.file_stem().unwrap().to_str().unwrap().to_owned(),
            answer,
        )
    });
    answers.collect()
}

/// `respond` gets the name of the answer, and the head of the request.
pub fn serve(
    respond: impl Fn(&str, &str, &mut TcpStream) -> io::Result<()> + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let path = head.strip_prefix("GET /management/v1/").unwrap();
            let name = path.split(' ').next().unwrap().replace('/', "-");
            let _ = respond(&name, &head, &mut stream);
        }
    });
    url
}

/// As with Ignite, an error has its status in the body.
pub fn send(stream: &mut TcpStream, body: &Value) -> io::Result<()> {
    let status = body["status"].as_u64().unwrap_or(200);
    stream.write_all(format!("HTTP/1.1 {status} \r\nconnection: close\r\n\r\n{body}").as_bytes())
}

pub fn serve_answers(answers: Value) -> String {
    serve(move |name, _, stream| send(stream, &answers[name]))
}

/// Imports into a new directory. Checks the exit code and a part of the output, that no password is
/// printed, and that an error leaves nothing.
#[track_caller]
pub fn import(url: &str, more: &str, code: i32, part: &str) -> TempDir {
    let folder = tempdir().unwrap();
    let mut arguments = vec!["import", "--ignite", url];
    arguments.extend(more.split_whitespace());
    let text = outputs_of(folder.path(), code, &arguments);
    assert!(text.contains(part) && text.len() < 2000, "{part}: {text}");
    assert!(
        !["xyzzy", CREDENTIALS, "\x1b"]
            .iter()
            .any(|secret| text.contains(secret)),
        "{text}"
    );
    assert_eq!(file_names(folder.path()).is_empty(), code != 0);
    folder
}

/// The record in `leasehold-data` of a directory.
pub fn record(folder: &TempDir) -> ClusterRecord {
    let store = cluster::open(&folder.path().join("leasehold-data"));
    read_catalog(&store).unwrap().unwrap().record().clone()
}
