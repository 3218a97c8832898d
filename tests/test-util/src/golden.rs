//! Bytes that must not change: golden files, and the byte tables of docs/FORMATS.md.

/// Returns the content of a golden file. If `LEASEHOLD_WRITE_GOLDEN` is set, writes `current` to it
/// first. Do this only for a new version of a format.
///
/// `path` is relative to the crate under test, which is the working directory of its tests.
pub fn golden_file(path: &str, current: &[u8]) -> Vec<u8> {
    if std::env::var_os("LEASEHOLD_WRITE_GOLDEN").is_some() {
        std::fs::write(path, current).unwrap();
    }
    std::fs::read(path).unwrap()
}

/// Reads a text file by its path from the root of the workspace. `include_str!` would break the
/// build of this crate's package.
pub(crate) fn read_project_file(path: &str) -> String {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    std::fs::read_to_string(format!("{root}/{path}")).unwrap()
}

/// The bytes that the table under a heading lists, with the offset of each row checked.
pub fn documented_bytes(heading: &str) -> Vec<u8> {
    let text = read_project_file("docs/FORMATS.md");
    let (_, section) = text.split_once(&format!("### {heading}")).unwrap();
    let section = section.split("\n##").next().unwrap();
    let mut bytes = Vec::new();
    // The section may have other tables as well.
    let table = section
        .lines()
        .skip_while(|line| !line.starts_with("| offset |"))
        .take_while(|line| line.starts_with('|'));
    for line in table {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let [_, offset, hex, ..] = cells[..] else {
            continue;
        };
        let Ok(offset) = offset.parse::<usize>() else {
            continue;
        };
        assert_eq!(offset, bytes.len(), "{line}");
        let hex = hex.trim_matches('`').replace(' ', "");
        bytes.extend(hex::decode(hex).unwrap());
    }
    assert!(!bytes.is_empty(), "{heading} has no table");
    bytes
}
