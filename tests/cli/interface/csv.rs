//! The columns of each command's CSV. A program may select a column by its position, so a new
//! column has to be the last one.

use super::names::Names;
use crate::support::command::stdout_of;
use crate::support::flags::SLOW_STORE;
use crate::support::folders::stored_cluster;

#[test]
fn csv_columns_are_kept() {
    let data = stored_cluster();
    let sweep = format!("detection=1s..2s:2 --tables 1 {SLOW_STORE}");
    let mut names = Names::default();
    for (table, input) in [
        ("sizes --csv", "--data ."),
        ("sizes --csv --last", "5 --data ."),
        ("sizes --csv --by", "1m --data ."),
        ("sizes --csv --largest", "1 --data ."),
        ("sizes --csv --baseline", ". --data ."),
        ("sizes --csv --by table", "--data ."),
        ("compare --csv", "--tables 1"),
        ("compare --csv --leases", "25,50"),
        ("compare --csv --nodes", "3,4 --tables 1"),
        ("compare --csv --partitions", "3,4 --tables 1"),
        ("compare --csv --age", "5s,1h --tables 1"),
        ("plan --csv --sweep", &sweep),
    ] {
        let text = stdout_of(&data, 0, &format!("{table} {input}"));
        let header = text.lines().next().unwrap();
        for (index, column) in header.split(',').enumerate() {
            let position = format!("column {}", index + 1);
            names.add_typed(&format!("{table} .{column}"), &position);
        }
    }
    names.assert_keeps_snapshot("csv.txt");
}
