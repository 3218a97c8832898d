use std::io::{self, Read};
use std::time::Duration;

use leasehold_format::model::batch::LeaseBatch;
use leasehold_format::model::random::SplitMix64;

use crate::listing::leases::ASSUMED_NOW;
use crate::listing::*;

/// Reads a listing in which `@` stands for the first 8 digits of a time in seconds.
fn read(bytes: &[u8], columns: &ColumnNames) -> Result<Listing, ListingError> {
    let parts: Vec<_> = bytes.split(|byte| *byte == b'@').collect();
    let options = ReadOptions {
        columns: columns.clone(),
        ..ReadOptions::default()
    };
    Listing::read(&mut parts.join(&b"17000000"[..]).as_slice(), &options)
}

fn listing(text: &str) -> Listing {
    read(text.as_bytes(), &ColumnNames::default()).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn parse(bytes: &[u8]) -> Result<LeaseBatch, String> {
    let listing = read(bytes, &ColumnNames::default()).map_err(|error| error.to_string())?;
    Ok(listing.to_batch(Duration::from_secs(60)).unwrap())
}

fn groups(text: &str) -> Vec<String> {
    let batch = parse(text.as_bytes()).unwrap();
    let groups = batch.leases().map(|lease| lease.group.to_string());
    groups.collect()
}

/// The leases in the form `table/partition holder`, separated by commas.
fn leases(listing: &Listing) -> String {
    let batch = listing.to_batch(Duration::ZERO).unwrap();
    let leases = batch.leases().map(|lease| {
        let (table, partition) = (lease.group.object(), lease.group.partition());
        format!("{table}/{partition} {}", lease.holder_name)
    });
    leases.collect::<Vec<_>>().join(", ")
}

/// The numbers of followers, rows without a holder, repeated leases and other lines.
fn left_out(listing: &Listing) -> [u64; 4] {
    let lines = listing.summary().left_out;
    [
        lines.followers,
        lines.without_holder,
        lines.repeated,
        lines.other_lines,
    ]
}

/// The starts of a listing with these texts as its starts.
fn starts(texts: &[&str]) -> Result<Vec<u64>, String> {
    let rows = texts
        .iter()
        .enumerate()
        .map(|(index, text)| format!("1;{index};a;{text}\n"));
    let batch = parse(rows.collect::<String>().as_bytes())?;
    Ok(batch.leases().map(|lease| lease.start.physical()).collect())
}

#[test]
fn table_of_cockroachdb_has_one_lease_for_each_range() {
    let listing = listing(
        r#"root:26257/shop> SHOW RANGES FROM DATABASE shop WITH TABLES, DETAILS;
    start_key  | range_id | table_name | lease_holder | replicas
---------------+----------+------------+--------------+-----------
  /Min         |        1 |            |            2 | {1,2,3}
  …/1/"a|b"    |       40 | carts      |            1 | {1,2,3}
  …/1/"x\"y"   |       45 | carts      |            3 | {"a,b","c"}
  …/1/"x\"y"   |       45 | coupons    |            3 | {1,2,3}
  …/2          |       47 | items      |         NULL | {1,2,3}
  …/3          |       48 | items      |            1 | {1,2,3}
(6 rows)

Time: 9ms total (execution 8ms / network 1ms)
"#,
    );
    assert_eq!(leases(&listing), "0/1 2, 1/40 1, 1/45 3, 3/48 1");
    assert_eq!(left_out(&listing), [0, 1, 1, 4]);
}

#[test]
fn tables_of_tidb_name_the_store_and_not_the_peer() {
    let regions = listing(
        "mysql> SHOW TABLE t REGIONS;
+-----------+-----------+-----------------+----------+
| REGION_ID | LEADER_ID | LEADER_STORE_ID | PEERS    |
+-----------+-----------+-----------------+----------+
|        20 |        21 |               5 | 21, 22   |
|         8 |        10 |               6 | 9, 10    |
+-----------+-----------+-----------------+----------+
2 rows in set, 1 warning (0.01 sec)

mysql> exit
",
    );
    assert_eq!(leases(&regions), "0/20 5, 0/8 6");
    assert_eq!(left_out(&regions), [0, 0, 0, 6]);

    let peers = listing("REGION_ID\tPEER_ID\tSTORE_ID\tIS_LEADER\n8\t9\t5\t0\n8\t10\t6\t1\n");
    assert_eq!(leases(&peers), "0/8 6");
    assert_eq!(left_out(&peers), [1, 0, 0, 0]);
}

#[test]
fn shards_of_elasticsearch_are_cut_at_the_names_of_the_header() {
    let listing = listing(
        "index shard prirep state         docs ip        node
logs  0     p      STARTED    1234567 192.0.2.1 hot 1
logs  0     r      STARTED    1234567 192.0.2.2 hot 2
lögs  1     p      UNASSIGNED
logs  2     p      RELOCATING       5 192.0.2.2 hot 2 -> 192.0.2.1 xYz hot 1
",
    );
    assert_eq!(leases(&listing), "0/0 hot 1, 0/2 hot 2");
    assert_eq!(
        listing.summary().notes(),
        [
            "Read `index` as the table, `shard` as the partition, `node` as the holder and `prirep` as the role.",
            "Left out 1 follower and 1 row without a holder."
        ]
    );
}

#[test]
fn each_listing_of_kubectl_has_its_own_widths_and_table() {
    let listing = listing(
        "$ kubectl get leases
NAME    HOLDER   AGE
lock             3d
timer   pod-1    9s
$ kubectl get leases -n x
$ kubectl get
NAME            HOLDER           AGE
a-longer-name   a-longer-pod-2   1h
Total: 2 leases
",
    );
    assert_eq!(leases(&listing), "0/0 pod-1, 1/0 a-longer-pod-2");
    assert_eq!(left_out(&listing), [0, 1, 0, 5]);
}

#[test]
fn topics_of_kafka_have_a_label_before_each_value() {
    let text = "[me ~]$ kafka-topics.sh --describe
Topic:pay\tPartitionCount:3\tReplicationFactor:1\tConfigs:
\tTopic: pay\tPartition: 0\tLeader: 0\tReplicas: 0\tIsr: 0\tElr: \tLastKnownElr: N/A
\tTopic: pay\tPartition: 1\tLeader: -1\tReplicas: 1\tIsr:
\tTopic: pay\tPartition: 2\tLeader: none\tReplicas: 1\tIsr:
Topic: ship\tPartitionCount: 1\tReplicationFactor: 1\tConfigs: a=b,c=0:1
\tTopic: ship\tPartition: 0\tLeader: 2\tReplicas: 2\tIsr: 2\tAdding Replicas: 3
";
    for text in [
        text.to_owned(),
        text.replace('\t', "   "),
        text.replace('\t', " "),
    ] {
        let listing = listing(&text);
        assert_eq!(leases(&listing), "0/0 0, 1/0 2", "{text}");
        assert_eq!(left_out(&listing), [0, 2, 0, 3], "{text}");
    }
}

#[test]
fn listings_of_any_kinds_can_be_joined() {
    let kinds = [
        "table,partition,holder\nT,0,a\nT,1,a\n",
        "NAMESPACE  NAME  HOLDER\nT          x     a\nT          y     a\n",
        "Topic: T\tPartitionCount: 2\n\tTopic: T\tPartition: 0\tLeader: a\n\tTopic: T\tPartition: 1\tLeader: a\n",
        " table_name | range_id | lease_holder\n---+---+---\n T | T0 | a\n T | T1 | a\n(2 rows)\n",
        "table_name\trange_id\tlease_holder\nT\tT0\ta\nT\tT1\ta\n",
    ];
    for first in kinds {
        for second in kinds {
            let with_table = |text: &str, table| text.replace("Topic", "topic").replace('T', table);
            let text = with_table(first, "p") + &with_table(second, "q");
            let listing = listing(&text);
            assert_eq!(leases(&listing), "0/0 a, 0/1 a, 1/0 a, 1/1 a", "{text}");
            assert!(listing.warnings().is_empty(), "{text}");
        }
    }
}

#[test]
fn ranges_are_told_apart_by_id_and_tables_by_schema() {
    for (rows, expected) in [
        (
            "s,t,1,a\nr,t,2,a\ns,,3,a\nr,,4,a",
            "0/1 a, 1/2 a, 2/3 a, 2/4 a",
        ),
        ("s,t,1,a\ns,t,2,b\ns,u,1,a", "0/1 a, 0/2 b"),
        (
            "s,t,1,a\ns,t,2,b\ns,u,1,a\ns,u,2,a",
            "0/1 a, 0/2 b, 1/1 a, 1/2 a",
        ),
    ] {
        let text = format!("schema_name,table_name,range_id,lease_holder\n{rows}");
        assert_eq!(leases(&listing(&text)), expected);
    }
}

#[test]
fn listing_that_lacks_rows_is_read_only_leniently() {
    const ROWS: &str = "region_id,leader_store_id\n1,0\n2,4\n";
    const PARTITION: &str = "Topic: x Partition: 2 Leader: 4\n";
    let topic = |count| format!("Topic: x PartitionCount: {count}\n{PARTITION}");
    for (text, expected) in [
        (
            format!("{ROWS}3 rows in set"),
            "line 4, it counts 3 rows, but the file has only 2",
        ),
        (
            format!("{ROWS}(2 rows)\n{ROWS}(1,200 rows)"),
            "line 8, it counts 1,200 rows",
        ),
        (
            format!("{ROWS}...,..."),
            "line 4, it stands for omitted rows",
        ),
        (
            topic(2),
            "line 1, it counts 2 partitions, but the file has only 1",
        ),
        (topic(2) + &topic(1), "line 1, it counts 2 partitions"),
        (topic(2) + ROWS, "line 1, it counts 2 partitions"),
        (
            ROWS.to_owned() + &topic(2),
            "line 4, it counts 2 partitions",
        ),
        (
            topic(1) + "Topic: y PartitionCount:1",
            "line 3, it counts 1 partition,",
        ),
    ] {
        let error = parse(text.as_bytes()).unwrap_err();
        assert!(
            error.starts_with(expected) && error.ends_with("--lenient"),
            "{error}"
        );
        let lenient = ReadOptions {
            is_lenient: true,
            ..ReadOptions::default()
        };
        let listing = Listing::read(&mut text.as_bytes(), &lenient).unwrap();
        assert!(listing.warnings()[0].starts_with(expected), "{text}");
        assert!(leases(&listing).starts_with("0/2 4"), "{text}");
    }
}

#[test]
fn count_in_place_of_a_named_holder_marks_a_total() {
    let text = "x,0,a\nx,1,b\nx Total,2,2\ny,0,a\nTotal,1,1\nz,0,a\nSumme,4,2";
    assert_eq!(leases(&listing(text)), "0/0 a, 0/1 b, 1/0 a, 2/0 a");
}

#[test]
fn lines_around_the_leases_change_nothing() {
    const HEADER: &str = "table,partition,holder";
    let expected = parse(b"x,0,1\nx,1,2\ny,0,1").unwrap();
    for text in [
        format!("Leases, east,\n,,\nReport,2026,Q1\n{HEADER}\nx,0,1\nx,1,2\n  \ny,0,1\n,,"),
        format!("Partition leader report\nExported on Friday\n{HEADER}\nx,0,1\nx,1,2\ny,0,1"),
        format!("```csv\n{HEADER}\n,-,\nx,0,1\n# a remark\nx,1,2\ny,0,1\n```"),
        format!("{HEADER}\nx,0,1\nx,1,2\ny,0,1\nTotal,3,2\nExported on Friday, at noon"),
        format!("{HEADER}\nx,0,1\nx,1,2\nSubtotal,2,\ny,0,1\nTOTAL:,3,2 nodes\nSum,3\nTotal,,2"),
        format!("{HEADER}\nx,0,1\nx,1,2\n\u{feff}{HEADER}\ny,0,1\nx,1,2"),
        format!("{HEADER}\nx,0,1\nx,1,2\nAnother export, of today\nHolder;Table;Partition;Size\n1;y;0;5"),
        format!("{HEADER},\nx,0,1\nx,1,2,\ny,0,1,,"),
        format!("{HEADER},\"last\nseen\"\nx,0,1,\"two\nlines, or \"\"three\"\"\"\nx,1,2,\ny,0,1,"),
        "| table | partition | holder |\n|:--|--:|---|\n| x | 0 | 1 |\n| x | 1 | 2 |\n| y | 0 | 1 |".to_owned(),
        "sep=;\r\n;Table Name;partition;Lease-Holder;a,b,c,d,e\r\n0;x;0;1;\r1;x;1;2;\n2;y;0;1;".to_owned(),
        "table partition holder\nx 0 1\nx 1 2\ny 0 1\n3 rows selected".to_owned(),
        "table  partition  holder\n-----  ---------  ------\nx              0  1\nx  1  2\ny      0               1".to_owned(),
        "\n\"x\"|0|\"1\"\nx|1.0|2\ny|0E+00|1".to_owned(),
    ] {
        assert_eq!(parse(text.as_bytes()).as_ref(), Ok(&expected), "{text}");
    }
}

#[test]
fn table_may_be_called_like_a_total_or_a_column() {
    for (text, expected) in [
        ("total,1,7\ntotal,2,7", "0/1 7, 0/2 7"),
        ("sum,5,7\nx,0,7", "0/5 7, 1/0 7"),
        ("x,0,7\ntotal,0,7", "0/0 7, 1/0 7"),
        ("x,0,a\ntotal,3,a", "0/0 a, 1/3 a"),
        ("table,0,holder\npartition,1,node", "0/0 holder, 1/1 node"),
    ] {
        let text = format!("table,partition,holder\n{text}");
        assert_eq!(leases(&listing(&text)), expected);
    }
}

#[test]
fn row_that_may_be_a_total_is_judged_in_any_order() {
    for (rows, expected) in [
        (["x,0,a", "x,1,b", "y,7,48213"], Some(3)),
        (["x,0,1", "x,1,2", "total,2,2"], Some(3)),
        (["Total,0,1", "x,1,2", "Total,2,2"], Some(3)),
        (["x,0,a", "x,1,b", "Total,30,2"], Some(2)),
        (["x,3,1", "x,4,2", "Total,2,2"], Some(2)),
        (["x,3,1", "x,4,2", "Grand Total,7,3"], Some(2)),
        (["x,0,1", "x,1,2", "Total,30,2"], None),
    ] {
        for first in 0..rows.len() {
            let mut rows = rows;
            rows.rotate_left(first);
            let text = format!("table,partition,holder\n{}", rows.join("\n"));
            match parse(text.as_bytes()) {
                Ok(batch) => assert_eq!(Some(batch.len()), expected, "{text}"),
                Err(error) => {
                    assert!(error.contains("a total or a lease"), "{error}");
                    assert_eq!(expected, None, "{text}");
                }
            }
        }
    }
}

#[test]
fn names_that_look_like_something_else_are_names() {
    for (text, expected) in [
        (
            "Topic: a Partition: 0 Leader: 1\nTopic: Total Partition: 1 Leader: 1",
            "0/0 1, 1/1 1",
        ),
        ("none,0,a\nnull,0,a\nn/a,0,a", "0/0 a, 1/0 a, 2/0 a"),
        ("namespace,name,holder\nx,none,a\nx,null,b", "0/0 a, 0/1 b"),
        (
            "namespace,topic,partition,leader\nk,a,0,1\nk,b,0,1\nl,b,0,1",
            "0/0 1, 1/0 1, 2/0 1",
        ),
    ] {
        assert_eq!(leases(&listing(text)), expected, "{text}");
    }
}

#[test]
fn role_is_a_known_word_or_an_error() {
    let text = "shard,node,role\n0,a,PRIMARY\n0,b,RDONLY\n1,a,s\n1,b,1.0\n2,a,\n3,,spare";
    assert_eq!(leases(&listing(text)), "0/0 a, 0/1 b, 0/2 a");
    let error = parse(format!("{text}\n4,a,spare").as_bytes()).unwrap_err();
    assert!(
        error.starts_with("line 8, role: `spare` is no known"),
        "{error}"
    );
}

#[test]
fn drawn_table_has_no_quotes_and_can_have_types() {
    let duckdb = "┌─────────┬───────────┬─────────┐
│  table  │ partition │ holder  │
│ varchar │   int64   │ varchar │
├─────────┼───────────┼─────────┤
│ orders  │         0 │ n1      │
├─────────┴───────────┴─────────┤
│ 1 row               3 columns │
└───────────────────────────────┘";
    assert_eq!(leases(&listing(duckdb)), "0/0 n1");
    for key in [
        "\"abcdef|\"",
        "a | b | c",
        "木木 | 木",
        "e\u{301}|       ",
        "éééééééé|",
    ] {
        let text = format!(" start_key | range_id | lease_holder\n {key} |        7 | a");
        assert_eq!(leases(&listing(&text)), "0/7 a", "{text}");
    }
}

#[test]
fn aligned_row_needs_no_padding() {
    let text = "index  shard prirep node\norders 0     p      a b\norders 10000 p      a b c";
    assert_eq!(leases(&listing(text)), "0/0 a b, 0/10000 a b c");
    let text = "index  shard node\norders 0     a\norders 10000 a b c\nListed on Friday at noon";
    assert_eq!(leases(&listing(text)), "0/0 a, 0/10000 a b c");
}

#[test]
fn series_keeps_the_numbers_of_tables_and_partitions() {
    let changes = |texts: &[&str]| -> Vec<String> {
        let (mut series, first) = ListingSeries::new(&listing(texts[0]), Duration::ZERO).unwrap();
        let first = first.rows().iter().map(|row| row.group().to_string());
        let mut all = vec![first.collect::<Vec<_>>().join(" ")];
        for text in &texts[1..] {
            let holders = series.add(&listing(text)).unwrap().holders;
            let changes = holders.iter().map(|(group, holder)| {
                format!("{group}={}", holder.as_ref().map_or("", |node| &node.name))
            });
            all.push(changes.collect::<Vec<_>>().join(" "));
        }
        all.iter().map(|text| text.replace("table/", "")).collect()
    };
    // A partition without a holder has a number too.
    assert_eq!(
        changes(&["x,2,a\nx,1,none\nx,0,a", "y,0,b\nx,1,b\nx,2,a"]),
        ["0/0 0/2", "0/0= 0/1=b 1/0=b"]
    );
    // A table keeps its own number, unless another one has got that.
    assert_eq!(
        changes(&["7,0,a", "7,0,a\nx,0,a\n9,0,a", "7,0,a\nx,0,a\n9,0,a\n0,0,b"]),
        ["7/0", "0/0=a 9/0=a", "1/0=b"]
    );
    // A region is the same one, whichever listing without a table has it.
    let regions = |ids: &[u32]| -> String {
        let listing = |id| format!("region_id,leader_store_id\n{id},1\n");
        ids.iter().map(listing).collect()
    };
    assert_eq!(
        changes(&[&regions(&[40, 50]), &regions(&[30, 40, 50])]),
        ["0/0 1/0", "0/1=1"]
    );
}

#[test]
fn chosen_names_replace_the_known_ones() {
    let text = b"db,name,id,node,owner,start,boss\nx,n,4,a,b,/Min,yes\ny,n,4,a,c,/Max,no";
    let read = |columns: &str| read(text, &columns.parse().unwrap());
    for (columns, expected) in [
        ("table=db,partition=ID,holder=owner,start=", "0/4 b, 1/4 c"),
        ("db,id,owner,", "0/4 b, 1/4 c"),
        ("table=db,start=", "0/0 a, 1/0 a"),
        ("role=boss,start=", "0/0 a"),
    ] {
        assert_eq!(leases(&read(columns).unwrap()), expected, "{columns}");
    }
    for (columns, expected) in [
        (
            "table=schema",
            "no column `schema`. The columns are: db, name, id,",
        ),
        (
            "holder=leader",
            "no column `leader`. The columns are: db, name, id,",
        ),
        ("table=name", "no column for the partition."),
    ] {
        let error = read(columns).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    for (columns, error) in [
        ("owner=x", InvalidColumnNames::Unknown),
        ("a,b,c,d,e,f,g", InvalidColumnNames::Unknown),
        ("a,table=b", InvalidColumnNames::Repeated("table")),
        ("holder=", InvalidColumnNames::Required("holder")),
    ] {
        assert_eq!(columns.parse::<ColumnNames>(), Err(error));
    }
}

#[test]
fn formatted_numbers_keep_their_value() {
    for number in [
        "1200",
        "1200.0",
        "1,200",
        "1.200",
        "1\u{a0}200",
        "1.200E+03",
        "１２００",
    ] {
        assert_eq!(
            groups(&format!("1;{number};a\n1;7;a")),
            ["table/1/1200", "table/1/7"]
        );
    }
    assert_eq!(
        groups("1;1.20;a\n1;1.2;a\n1;1e2;a"),
        ["table/1/0", "table/1/1", "table/1/2"]
    );
}

#[test]
fn spellings_of_a_name_are_one_name_or_a_warning() {
    let accents = listing("cafe\u{301},0,Zoe\u{308}\ncafé,1,Zoë");
    assert_eq!(leases(&accents), "0/0 Zoë, 0/1 Zoë");
    assert!(accents.warnings().is_empty());
    for (first, second) in [
        ("a", "A"),
        ("A", "a"),
        ("Ab", "aB"),
        ("a.", "a"),
        ("ａ", "a"),
    ] {
        let listing = listing(&format!("{first},0,n\n{second},0,n"));
        assert_eq!(leases(&listing), "0/0 n, 1/0 n");
        assert!(listing.warnings()[0].contains("count as two tables"));
    }
}

#[test]
fn times_have_several_forms() {
    for text in [
        "2023-11-14T22:13:20.250Z",
        "2023-11-14t22:13:20,25z",
        "14/11/2023 22:13:20.25",
        "11/14/23 10:13:20.25 PM",
        "Nov 14, 2023 22:13:20,25",
        "1700000000,25",
        "1700000000.25",
        "1700000000250",
        "1700000000250000",
        "1700000000250000000",
        "1.70000000025E+12",
        "45244.9259288194",
    ] {
        assert_eq!(starts(&[text]), Ok(vec![1_700_000_000_250]), "{text}");
    }
    for text in [
        "0",
        "-5",
        "nan",
        "inf",
        "1e30",
        "now",
        "2023-02-30",
        "9999-01-01",
        "20231340",
    ] {
        let error = starts(&[text]).unwrap_err();
        assert!(error.contains("expected a time"), "{error}");
    }
    let error = starts(&["1.77399E+12"]).unwrap_err();
    assert!(error.contains("has lost digits"));
}

#[test]
fn one_clear_date_decides_the_order_of_the_others() {
    let at_half_past_nine = |dates: [&str; 3]| {
        let times = dates.map(|date| format!("{date} 09:30:07"));
        starts(&times.each_ref().map(String::as_str))
    };
    let april = at_half_past_nine(["2026-04-03", "2026-04-20", "2026-04-05"]);
    let day_first = ["03/04/2026", "20/04/2026", "05/04/2026"];
    assert_eq!(at_half_past_nine(day_first), april);
    let month_first = ["4/3/2026", "4/20/2026", "4/5/2026"];
    assert_eq!(at_half_past_nine(month_first), april);
    assert_eq!(
        starts(&["04/04/2026 09:30:07"]),
        starts(&["2026-04-04 09:30:07"])
    );

    let error = starts(&["04/04/2026", "03/04/2026"]).unwrap_err();
    let expected =
        "line 2, start: the date is ambiguous: it can be 2026-04-03 00:00:00 or 2026-03-04";
    assert!(error.starts_with(expected), "{error}");
    let error = starts(&["20/04/2026", "04/20/2026"]).unwrap_err();
    assert!(
        error.starts_with("line 2") && error.contains("another order"),
        "{error}"
    );
}

#[test]
fn lost_part_of_a_start_is_random() {
    const MIDNIGHT: u64 = 1_773_964_800_000;
    const SECOND: u64 = 1_000;
    const MINUTE: u64 = 60 * SECOND;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    let check = |count: u64, step_ms: u64, unit_ms: u64, format: fn(u64) -> String| {
        let texts: Vec<_> = (0..count).map(format).collect();
        let starts = starts(&texts.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
        let added = (0..)
            .zip(starts)
            .map(|(n, start)| start - MIDNIGHT - n * step_ms);
        let most: u64 = added.max().unwrap();
        assert!((unit_ms / 4..unit_ms).contains(&most), "{texts:?}: {most}");
    };
    check(3, MINUTE, MINUTE, |n| format!("2026-03-20 00:{n:02}"));
    check(3, DAY, DAY, |n| format!("2026-03-{}", 20 + n));
    check(20, MINUTE, MINUTE, |n| format!("2026-03-20 00:{n:02}:00"));
    check(20, HOUR, HOUR, |n| format!("2026-03-20 {n:02}:00"));
    check(20, 2 * MINUTE, MINUTE, |n| {
        (MIDNIGHT + 120_000 * n).to_string()
    });
    check(20, SECOND, SECOND, |n| format!("2026-03-20 00:00:{n:02}"));
    check(20, SECOND, SECOND, |n| (MIDNIGHT / 1_000 + n).to_string());
    // These are exact, or may be.
    check(19, MINUTE, 1, |n| format!("2026-03-20 00:{n:02}:00"));
    check(20, SECOND, 2, |n| format!("2026-03-20 00:00:{n:02}.001"));
    check(20, 0, 1, |_| "2026-03-20 00:00:00".to_owned());
}

#[test]
fn start_that_was_cut_stays_before_its_expiration() {
    let mut text = String::new();
    for partition in 0..30 {
        let expiration = ["09:30", "09:30:01"][partition % 2];
        text += &format!("1,{partition},a,2026-03-20 09:30,2026-03-20 {expiration}\n");
    }
    let batch = parse(text.as_bytes()).unwrap();
    assert!(batch.leases().all(|lease| lease.start < lease.expiration));
    let mut starts = batch.leases().map(|lease| lease.start.physical());
    assert!(starts.any(|start| start % 60_000 > 30_000));
}

#[test]
fn header_is_optional_and_gives_the_order() {
    let exported =
        "\u{feff}Holder,note,table,partition,start,expiration\r\n\"a,b\",, 7 ,3,@01,@02\r\n \r\n";
    let batch = parse(exported.as_bytes()).unwrap();
    assert_eq!(batch, parse(b"7,3,\"a,b\",@01,@02").unwrap());
    let lease = batch.leases().next().unwrap();
    assert_eq!(lease.group.to_string(), "table/7/3");
    assert_eq!(
        (lease.holder_name, lease.expiration.physical()),
        ("a,b", 1_700_000_002_000)
    );
}

#[test]
fn missing_expiration_is_the_common_one() {
    let expirations = |text: &str| -> Vec<u64> {
        let batch = parse(text.as_bytes()).unwrap();
        let common = batch.common_expiration();
        let rows = batch.rows().iter();
        rows.map(|row| row.expiration(common).physical() / 1_000 % 100)
            .collect()
    };
    let mixed =
        "1,0,a,@01,NULL\n1,1,a,@01,@09\n1,2,a,@01,@09\n1,3,a,@01,@07\n1,4,a,@02,\n1,5,a,@02,\\N";
    assert_eq!(expirations(mixed), [9, 9, 9, 7, 9, 9]);
    assert_eq!(expirations("1,0,a,@01,null\n1,1,a,@20,"), [25, 25]);
    assert_eq!(expirations("1,0,a,@01,@09\n1,1,a,@20,"), [9, 25]);
}

#[test]
fn named_tables_do_not_collide_with_numbers() {
    let text = "orders,0,a,@01,@02\n0,0,b,@01,@02\norders,1,a,@01,@02";
    assert_eq!(groups(text), ["table/0/0", "table/1/0", "table/0/1"]);
    let batch = parse(text.as_bytes()).unwrap();
    assert_eq!(batch.dictionary().nodes().len(), 2);
}

#[test]
fn partitions_are_numbered_in_each_table_that_has_a_named_one() {
    assert_eq!(
        groups("1,5,a\n1,scheduler,a\n1,0,a\n2,7,a\n3,scheduler,a\n3,-1,a\n3,9000000000,a"),
        ["1/0", "1/1", "1/2", "2/7", "3/0", "3/1", "3/2"].map(|id| format!("table/{id}"))
    );
}

#[test]
fn missing_start_is_within_the_age() {
    const GIVEN: u64 = 1_700_000_050_000;
    for (text, latest) in [
        ("holder;partition;table\na;0;1\nb;1;1", ASSUMED_NOW.millis()),
        ("1\t0\ta\n1\t1\tb", ASSUMED_NOW.millis()),
        ("1,0,a,,\n1,1,b,NULL,NULL", ASSUMED_NOW.millis()),
        ("1,0,a,@50\n1,1,b,", GIVEN),
        ("1,0,a,@50,@55\n1,1,b,,", GIVEN),
        (
            "table,partition,holder,expiration\n1,0,a,@55\n1,1,b,",
            GIVEN,
        ),
    ] {
        let batch = parse(text.as_bytes()).unwrap();
        assert_eq!(parse(text.as_bytes()).as_ref(), Ok(&batch));
        let starts: Vec<_> = batch.leases().map(|lease| lease.start.physical()).collect();
        assert_ne!(starts[0], starts[1], "{text}");
        for lease in batch.leases() {
            assert!(latest - lease.start.physical() <= 60_000, "{text}");
            assert_eq!(lease.expiration.physical(), latest + 5_000, "{text}");
        }
    }
    let batch = parse(b"1,0,a,@50,@55\n1,1,b,,").unwrap();
    assert_eq!(batch.leases().next().unwrap().start.physical(), GIVEN);
    assert!(parse(b"1,0,a,,1970-01-01T00:00:01").is_ok());
}

#[test]
fn stray_quote_hides_no_lease() {
    let header = "table,partition,holder,start,expiration,note";
    let rows = [
        header,
        "1,0,a,@01,@02,",
        "1,1,a,@01,@02,x",
        "1,2,a,@01,@02,y",
    ];
    for line_end in ["\n", "\r\n", "\r"] {
        let text = rows.join(line_end);
        // A quote is special only at the start of a field, so the first stray quote goes there.
        let separators = text.match_indices([',', '\n', '\r']);
        for first in separators.map(|(index, _)| index + 1) {
            for second in first..=text.len() {
                let mut text = text.clone();
                text.insert(second, '"');
                if first < second {
                    text.insert(first, '"');
                }
                if let Ok(batch) = parse(text.as_bytes()) {
                    assert_eq!(batch.len(), 3, "{text}");
                }
            }
        }
    }
}

#[test]
fn ten_digits_are_seconds_unless_all_look_like_dates() {
    for start in ["2026032009", "2603200946"] {
        let row = format!("1,0,a,{start},\n");
        let error = parse(row.as_bytes()).unwrap_err();
        assert!(error.starts_with("start: all values"), "{error}");
        assert!(parse(format!("{row}1,1,a,2026039999,").as_bytes()).is_ok());
    }
}

#[test]
fn errors_name_line_and_column() {
    for (text, expected) in [
        (
            &b"Regions\nregion_id,leader_id"[..],
            "line 2, no column for the holder. The columns are: region_id, leader_id\n",
        ),
        (
            b"ID   OWNER\nx    y",
            "line 1, no column for the partition or for the holder. The columns are: ID, OWNER\n",
        ),
        (
            b"table,partition,holder,start,expiration",
            "no leases: expected",
        ),
        (
            b"table,partition,holder\n1,0,NULL",
            "no leases. Left out 1 row without a holder.",
        ),
        (
            b"1,0,a,@01,@02\r\n\r\n1,,a,@01,@02",
            "line 3, partition: it is empty",
        ),
        (b"1,x,a\n1,x,b", "line 2, this partition is also on line 1"),
        (
            b"\n1,0,a,@01\n1,0,a,@02",
            "line 3, this partition is also on line 2",
        ),
        (
            b"1,0,a\n1,1,a,@01\n1,2,a",
            "line 2, expected 3 fields, found 4",
        ),
        (
            b"table,name,holder\nx,a,n\nx,b\ntable,name,holder\ny,a,n",
            "line 3, expected 3 fields, found 2",
        ),
        (
            b"table,name,holder\nx,a,n\nx,b",
            "line 3, expected 3 fields",
        ),
        (
            b"logs 0 p STARTED  12 node\nlogs 0 r STARTED 120 b",
            "line 1, this looks like a row, so the file seems to have no header",
        ),
        (
            b"cluster,topic,partition,leader\neast,t,0,1\nwest,t,0,1",
            "line 3, this partition is also on line 2, with other values",
        ),
        (
            b"table,partition,holder\nname,number,name\nx,0,a",
            "line 2, partition: only `number` is no number",
        ),
        (
            b"a,0,n\ntable,partition,holder\nx,0,n",
            "line 1, this row is above the header",
        ),
        (
            b"Partition: 0 Leader: 101 Isr: 101\nPartition: 1 Leader: 10",
            "line 2, it is cut off",
        ),
        (
            b"NAME  HOLDER  AGE\nx     pod-1   1d\ny     po",
            "line 3, it is cut off",
        ),
        (&[b'\n'; 100], "more than 99 lines above the header"),
        (b"1,0,a\n1,1", "line 2, expected 3 fields, found 2"),
        (b"x,0,a\nx 1 a\nx,2,a", "line 2, expected 3 fields, found 1"),
        (
            b"table|key|range_id|lease_holder\nx|NULL\nx|a|1|1",
            "line 2, expected 4 fields, found 2",
        ),
        (
            b"Partition: 0 Leader: 1\nPartition: 1 Lead",
            "line 2, it is cut off",
        ),
        (
            b"-[ RECORD 1 ]\nrange_id | 4\nlease_holder | 1",
            "each value is on a line of its own",
        ),
        (b"\nZo\xeb", "line 2, the text is not UTF-8"),
        (b"1,0,a,@01,\n1;1;a;@01;", "line 2, expected 5 fields"),
        (
            b"NAME  HOLDER  AGE\nx     a       1d\ny a 1d",
            "line 3, its values are not below",
        ),
        (
            b"NAME  HOLDER  AGE\nlong-name  a",
            "line 2, its values are not below",
        ),
        (b"1,0,a,,2026032009", "expiration: all values"),
        (b"1,0,Zo\xeb", "line 1, holder: `Zo\u{fffd}` is not UTF-8"),
        (b"1,0,a\x1b[0m", "line 1, holder: found"),
        (b"table,partition,holder,start,start", "line 1, two columns"),
        (b"1,0,a,@01,\r1,1,a\0,@01,", "line 2, a zero byte"),
        (b"1,0,a,@01,\n1,1,\"a,@01,\n1,2,a,@01,", "line 2, a quote"),
        (b"1,0,a,now,2", "line 1, start: found `now`"),
        (b"1,0,a,@02,@01", "line 1, expiration: it is before"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn endless_line_or_quote_is_refused_at_its_limit() {
    for (start, byte, expected) in [
        ("1,0,", b'a', "line 1, it is longer"),
        ("1,0,\"", b'\n', "line 1, a quote"),
    ] {
        let mut input = io::BufReader::new(start.as_bytes().chain(io::repeat(byte)));
        let error = Listing::read(&mut input, &ReadOptions::default()).unwrap_err();
        assert!(error.to_string().starts_with(expected), "{error}");
    }
}

#[test]
fn changed_listings_cause_no_panic() {
    let mut random = SplitMix64::new(7);
    let pieces = [
        "\"",
        ",",
        "|",
        "\t",
        " ",
        "  ",
        "\n",
        "\r",
        ":",
        "é",
        "\u{feff}",
        "Total",
        "9999999999",
        "/",
        "",
    ];
    for original in [
        "table,partition,holder,start,expiration\nx,0,a,3/4/26 9:30,4/5/26\nx,1,\"b\",20/4/26,",
        " key | range_id | lease_holder\n-----+---\n a|é |        1 | 2\n(1 row)",
        "NAME  HOLDER  AGE\nx     é       1d\ny             2d",
        "\tTopic: x\tPartition: 0\tLeader: 1\n\tTopic: x\tPartition: 1\tLeader: 2",
    ] {
        let mut read_count = 0;
        for _ in 0..500 {
            let mut text: Vec<String> = original.chars().map(String::from).collect();
            for _ in 0..=random.below(3) {
                let index = random.below(text.len() as u64) as usize;
                pieces[random.below(pieces.len() as u64) as usize].clone_into(&mut text[index]);
            }
            if let Ok(batch) = parse(text.concat().as_bytes()) {
                assert!(batch.leases().all(|lease| lease.start <= lease.expiration));
                read_count += 1;
            }
        }
        assert!(read_count > 10, "{original}");
    }
}
