//! Compares the ids of users.
//!
//! In a user namespace, Linux reports each user that the namespace does not map with the same
//! *overflow id*, normally 65534. Two equal ids therefore need not be the same user.

use std::fs;
use std::sync::LazyLock;

/// The overflow id, unless the system has been configured otherwise.
const DEFAULT_OVERFLOW_ID: u32 = 65_534;

/// Whether an id is certainly that of the user who runs this process.
pub fn is_own_user(id: u32) -> bool {
    is_same_user(id, rustix::process::geteuid().as_raw())
}

/// Whether two ids certainly stand for the same user.
pub(crate) fn is_same_user(first: u32, second: u32) -> bool {
    static AMBIGUOUS_ID: LazyLock<Option<u32>> = LazyLock::new(ambiguous_id);
    first == second && Some(first) != *AMBIGUOUS_ID
}

/// The id that stands for all users that this process can't tell apart, if there can be any.
fn ambiguous_id() -> Option<u32> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    if !cfg!(target_os = "linux") || maps_all_users(&read("/proc/self/uid_map")) {
        return None;
    }
    let id = read("/proc/sys/kernel/overflowuid").trim().parse();
    Some(id.unwrap_or(DEFAULT_OVERFLOW_ID))
}

/// Each line of the map is a range of ids, and its third number is the length of that range.
fn maps_all_users(map: &str) -> bool {
    let length = |line: &str| line.split_whitespace().nth(2)?.parse::<u64>().ok();
    map.lines().filter_map(length).sum::<u64>() == u64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_map_leaves_no_user_out() {
        assert!(maps_all_users("         0          0 4294967295\n"));
        assert!(!maps_all_users("0 1000 1\n1 100000 65536\n"));
        assert!(!maps_all_users(""));
    }
}
