//! The format of backup files, and damaged and forged backups.

use std::io::{self, Read};

use leasehold_metastorage::store::{Entry, Metastorage, Range};
use leasehold_stores::backup::{BackupReadError, BackupReader, BackupWriter};
use leasehold_stores::sled::{RestoreError, SledOptions, SledStore};

use crate::contract::{put, run};

/// A backup of [`sample`] in version 1 of the format.
const GOLDEN: &[u8] = include_bytes!("../data/backup/v1.bin");

fn entry(key: &str, value: &[u8], create: u64, changed: u64, version: u64) -> Entry {
    Entry {
        key: key.as_bytes().into(),
        value: value.into(),
        create_revision: create,
        mod_revision: changed,
        version,
    }
}

fn sample() -> Vec<Entry> {
    vec![
        entry("lease/batch", &[7; 40], 2, 300, 17),
        entry("lease/beat", b"", 300, 300, 1),
        entry("lease/epoch", b"\0\xff", 1, 1, 1),
    ]
}

fn write_backup(entries: &[Entry], revision: u64) -> Vec<u8> {
    let mut writer = BackupWriter::new(Vec::new(), revision).unwrap();
    for entry in entries {
        writer.add(entry).unwrap();
    }
    let (summary, bytes) = writer.finish().unwrap();
    assert_eq!(summary.keys, entries.len() as u64);
    bytes
}

fn read_backup(from: impl Read) -> Result<Vec<Entry>, BackupReadError> {
    let mut reader = BackupReader::new(from)?;
    let mut entries = Vec::new();
    while let Some(entry) = reader.next()? {
        entries.push(entry);
    }
    assert!(reader.next()?.is_none(), "the reader stays at the end");
    Ok(entries)
}

/// Joins arbitrary parts into a backup, with a valid checksum after each, so that invalid content
/// gets past the checksums.
fn forge_backup(parts: &[Vec<u8>]) -> Vec<u8> {
    let mut sum = crc32fast::Hasher::new();
    let mut bytes = Vec::new();
    for part in parts {
        sum.update(part);
        bytes.extend(part);
        bytes.extend(sum.clone().finalize().to_le_bytes());
    }
    bytes
}

fn header(revision: u64) -> Vec<u8> {
    let version = 1_u32.to_le_bytes();
    [b"\x89LHB\r\n\x1a\n", &version[..], &revision.to_le_bytes()].concat()
}

/// A compressed block that claims to decompress to `size` bytes, whether or not that is true.
fn block(size: usize, content: &[u8]) -> Vec<u8> {
    let packed = zstd::bulk::compress(content, 3).unwrap();
    let lengths = [packed.len() as u32, size as u32].map(u32::to_le_bytes);
    [&lengths.concat(), &packed[..]].concat()
}

fn footer(keys: u64, bytes: u64) -> Vec<u8> {
    [&[0; 4][..], &keys.to_le_bytes(), &bytes.to_le_bytes()].concat()
}

#[test]
fn golden_backup_is_read() {
    assert_eq!(read_backup(GOLDEN).unwrap(), sample());
    assert_eq!(BackupReader::new(GOLDEN).unwrap().revision(), 300);
    assert_eq!(GOLDEN[..20], header(300));
    // Another version of zstd may compress to other bytes. The content must be the same.
    let content = [
        b"\x0clease/batch\x01\xab\x02\x12\x29".as_slice(),
        &[7; 40],
        b"\x0blease/beat\x01\x01\x02\x01",
        b"\x0clease/epoch\xac\x02\x01\x02\x03\0\xff",
    ]
    .concat();
    let bytes = 11 + 40 + 10 + 11 + 2;
    let same = forge_backup(&[
        header(300),
        block(content.len(), &content),
        footer(3, bytes),
    ]);
    assert_eq!(read_backup(&*same).unwrap(), sample());
    assert_eq!(write_backup(&sample(), 300), same);
}

/// Returns one byte per read.
struct SingleBytes<'a>(&'a [u8]);

impl Read for SingleBytes<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let one = buffer.len().min(1);
        self.0.read(&mut buffer[..one])
    }
}

#[test]
fn backup_with_many_blocks_is_read() {
    let mut state = 1_u64;
    let mut noise = |size: usize| -> Vec<u8> {
        let next = || {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1);
            (state >> 56) as u8
        };
        std::iter::repeat_with(next).take(size).collect()
    };
    let mut entries: Vec<_> = (1..3_000)
        .map(|key| {
            entry(
                &format!("{key:05}"),
                &noise(key as usize % 300),
                key,
                key,
                1,
            )
        })
        .collect();
    entries.push(entry("large", &noise(1 << 20), 1, u64::MAX, u64::MAX));
    entries.push(entry("larger", &vec![0; 5 << 20], 1, 1, 1));
    let bytes = write_backup(&entries, u64::MAX);
    assert_eq!(read_backup(SingleBytes(&bytes)).unwrap(), entries);
    assert_eq!(read_backup(&*write_backup(&[], 5)).unwrap(), []);
}

#[test]
fn truncated_backup_is_refused() {
    let bytes = write_backup(&sample(), 300);
    for length in 0..bytes.len() {
        let refused = read_backup(&bytes[..length]).unwrap_err();
        let is_expected = match length {
            0 => matches!(refused, BackupReadError::NotABackup),
            _ => {
                matches!(refused, BackupReadError::Truncated { offset } if offset == length as u64)
            }
        };
        assert!(is_expected, "{length}: {refused}");
    }
    let longer = [&bytes[..], b"\0"].concat();
    let refused = read_backup(&*longer).unwrap_err().to_string();
    assert!(
        refused.contains(&format!("byte {}", bytes.len())),
        "{refused}"
    );
}

#[test]
fn every_flipped_bit_is_detected() {
    let bytes = write_backup(&sample(), 300);
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let refused = read_backup(&*damaged).unwrap_err();
        match bit / 8 {
            0..8 => assert!(
                matches!(refused, BackupReadError::NotABackup),
                "{bit}: {refused}"
            ),
            8..12 => assert!(
                matches!(refused, BackupReadError::UnsupportedVersion(_)),
                "{bit}: {refused}"
            ),
            _ => {}
        }
    }
}

#[test]
fn block_of_another_backup_is_refused() {
    let large = |value: u8| entry("a", &vec![value; 600 << 10], 1, 1, 1);
    let (one, other) = (write_backup(&[large(1)], 9), write_backup(&[large(2)], 9));
    assert_eq!(one.len(), other.len());
    // Replaces the second block and its checksum with those of the other backup.
    let begin = 24 + 12 + u32::from_le_bytes(one[24..28].try_into().unwrap()) as usize;
    let length = 12 + u32::from_le_bytes(one[begin..begin + 4].try_into().unwrap()) as usize;
    let mut mixed = one.clone();
    mixed[begin..begin + length].copy_from_slice(&other[begin..begin + length]);
    assert_ne!(mixed, one);
    let refused = read_backup(&*mixed).unwrap_err().to_string();
    let place = format!("byte {begin}: the checksum does not match");
    assert!(refused.contains(&place), "{refused}");
}

#[test]
fn forged_backup_is_refused() {
    let one = b"\x02a\x01\x01\x02\x02x";
    assert_eq!(
        read_backup(&*forge_backup(&[header(1), block(7, one), footer(1, 2)]))
            .unwrap()
            .len(),
        1
    );
    let zeros = vec![0; 64 << 20];
    let huge_value = b"\x02a\x01\x01\x02\xff\xff\xff\xff\xff\xff\xff\x7f";
    for (mut parts, message) in [
        (
            vec![header(1), block(256 << 10, &zeros)],
            "can't be decompressed",
        ),
        (vec![header(1), block(64 << 20, &zeros)], "the limits are"),
        (vec![header(1), block(8, one)], "can't be decompressed"),
        (vec![header(1), block(6, one)], "can't be decompressed"),
        (
            vec![header(1), block(huge_value.len(), huge_value)],
            "a value of",
        ),
        (
            vec![header(1), block(6, &one[..6]), footer(1, 2)],
            "the data ends within a value",
        ),
        (
            vec![header(1), block(3, &one[..3]), footer(1, 2)],
            "invalid varint",
        ),
        (
            vec![header(1), block(7, one), footer(2, 2)],
            "expected 2 keys",
        ),
        (
            vec![header(0), block(7, one), footer(1, 2)],
            "created at revision 0",
        ),
        (
            vec![header(1), block(7, one), block(7, one), footer(2, 4)],
            "not in ascending order",
        ),
        (
            vec![header(1), [&[9, 0, 0, 0, 9, 0, 0, 0][..], &[1; 9]].concat()],
            "can't be decompressed",
        ),
    ] {
        if parts.last().unwrap()[..4] != [0; 4] {
            parts.push(footer(1, 2));
        }
        let refused = read_backup(&*forge_backup(&parts)).unwrap_err();
        assert!(
            matches!(refused, BackupReadError::Damaged { offset: 24.., .. }),
            "{refused}"
        );
        assert!(
            refused.to_string().contains(message),
            "{message}: {refused}"
        );
    }
}

#[test]
fn import_fails_on_a_full_disk() {
    let folder = tempfile::tempdir().unwrap();
    let options = SledOptions {
        free_space: |_| Ok(1 << 20),
        ..SledOptions::create_if_missing()
    };
    let bytes = write_backup(&sample(), 300);
    let backup = BackupReader::new(&*bytes).unwrap();
    let refused = SledStore::restore(folder.path(), options, backup, |_, _| ()).unwrap_err();
    assert!(refused.to_string().contains("no space"), "{refused}");
}

#[test]
fn impossible_entries_are_refused() {
    for [first, second] in [
        [entry("b", b"", 1, 1, 1), entry("a", b"", 1, 1, 1)],
        [entry("a", b"", 1, 1, 1), entry("a", b"", 2, 2, 1)],
        [entry("a", b"", 1, 1, 1), entry("b", b"", 0, 1, 1)],
        [entry("a", b"", 1, 1, 1), entry("b", b"", 3, 2, 1)],
        [entry("a", b"", 1, 1, 1), entry("b", b"", 9, 10, 2)],
        [entry("a", b"", 1, 1, 1), entry("b", b"", 2, 4, 4)],
        [entry("a", b"", 1, 1, 1), entry("b", b"", 2, 4, 1)],
        [entry("a", b"", 1, 1, 1), entry("b", b"", 2, 2, 0)],
    ] {
        let result = read_backup(&*write_backup(&[first, second.clone()], 9));
        assert!(
            matches!(result, Err(BackupReadError::Damaged { .. })),
            "{second:?}: {result:?}"
        );
    }
}

#[test]
fn interrupted_import_leaves_an_empty_store() {
    let folder = tempfile::tempdir().unwrap();
    let entries = (0..40).map(|key| entry(&format!("{key:02}"), &[key; 300_000], 1, 9, 2));
    let backup = write_backup(&entries.collect::<Vec<_>>(), 9);
    // The end of the backup is missing. All entries are valid.
    let backup = BackupReader::new(&backup[..backup.len() - 1]).unwrap();
    let options = SledOptions::create_if_missing();
    let result = SledStore::restore(folder.path(), options, backup, |_, _| ());
    assert!(matches!(
        result,
        Err(RestoreError::Backup(BackupReadError::Truncated { .. }))
    ));
    assert!(std::fs::metadata(folder.path().join("db")).unwrap().len() > 5_000_000);
    let store = crate::sled::open(folder.path());
    assert_eq!(store.revision(), Ok(0));
    assert_eq!(store.get(b"00", None), Ok(None));
    let revision = run(&store, vec![put("a", "1")]).revision;
    assert_eq!(store.range(&Range::default()).unwrap().len(), 1);
    assert_eq!(revision, 1);
}
