//! The chart of the leases by holder, and the other charts whose data is only in memory.

use super::{Cluster, assert_fits_on_a_phone, is_visible, text_of, wait_for_text};
use crate::support::browser::Browser;

/// An expression for the number of pixels in the chart of holders that have the colour of an
/// outage.
pub const OUTAGE_PIXELS: &str = "(() => {
    const canvas = document.querySelector('#shares canvas');
    const legend = getComputedStyle(document.querySelector('#shares-legend .unserved'));
    const [red, green, blue] = legend.backgroundColor.match(/\\d+/g).map(Number);
    const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
    const isRed = (_, i) => i % 4 === 0 && data[i] === red && data[i + 1] === green && data[i + 2] === blue;
    return data.filter(isRed).length;
})()";

/// An expression for the most leases that each node has had in the data of the chart.
const MOST_LEASES: &str = "import('./page/holders.js').then(({ holders }) =>
    Object.fromEntries(holders.names.map((name, i) => [name, Math.max(...holders.nodeColumns[i])])))";

#[test]
#[ignore = "needs chromedriver"]
fn removed_node_and_new_tables_draw_no_outage() {
    let browser = Browser::open();
    let cluster = Cluster::start(&["--nodes", "4", "--speed", "5"]);
    browser.visit(&cluster.url);
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");
    // These changes leave partitions without a holder for a moment, and the timeline records such
    // a moment only if the second before it was quiet.
    cluster.let_time_pass(2_000);
    cluster.send("POST", "/v1/tables", r#"{"count": 10}"#);
    cluster.until("the new tables are served", |status| {
        status["served"] == 1_250
    });
    cluster.let_time_pass(2_000);
    cluster.send("DELETE", "/v1/nodes/node2", "");

    let assert_no_outage = || {
        wait_for_text(&browser, "nodes-now", "^3 of 3 up$");
        wait_for_text(&browser, "events", "node2 removed");
        wait_for_text(&browser, "shares-now", r"^node1 \d+, node3 \d+, node4 \d+$");
        let most = browser.value(MOST_LEASES)["node2"].as_u64();
        assert!(most >= Some(250), "{most:?}");
        assert_eq!(browser.value(OUTAGE_PIXELS), 0);
        assert!(!text_of(&browser, "events").contains("node2 down"));
    };
    assert_no_outage();
    browser.reload();
    assert_no_outage();
    // This cluster has no past that its charts could lack.
    assert_eq!(text_of(&browser, "shares-start"), "");
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn charts_say_where_they_begin_after_a_restart() {
    let browser = Browser::open();
    let cluster = Cluster::start_after(&["--for", "2m"], &[]);
    let status = cluster.get("/v1/status");
    let start = status["time"].as_u64().unwrap() - status["elapsed_ms"].as_u64().unwrap();
    browser.visit(&cluster.url);
    let time = browser.value(&format!("new Date({start}).toISOString().slice(11, 19)"));
    let when = format!("{} UTC, when the run was started", time.as_str().unwrap());
    for id in ["shares-start", "margins-start", "timeline-start"] {
        wait_for_text(&browser, id, &when);
        assert_eq!(browser.value(&is_visible(id)), true);
    }

    // A range before the restart must not be labelled with later numbers.
    browser.wait("document.querySelector('#shares .labels li') && document.querySelector('#margins .labels li')");
    browser.value(&format!(
        "import('./page/range.js').then(({{ zoom }}) => zoom({start} - 90000, {start} - 30000))"
    ));
    browser.wait("!document.querySelector('#shares .labels li, #margins .labels li')");
    wait_for_text(&browser, "shares-start", &when);
    assert_fits_on_a_phone(&browser);
    assert_eq!(browser.errors(), [""; 0]);
}
