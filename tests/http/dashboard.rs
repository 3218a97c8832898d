//! The dashboard in a real browser.

use std::process::Stdio;

use leasehold_test_util::RunningProcess;

use crate::support::browser::{Browser, ENTER, TAB};
use crate::support::server::serve_simulation;
use crate::support::{exchange, load, program, wait_for_instance};

/// The button that crashes or starts the second node.
const KILL: &str = "document.querySelectorAll('.kill')[1]";

/// A `leasehold run` process.
struct Cluster {
    _process: RunningProcess,
    url: String,
    _folder: tempfile::TempDir,
}

impl Cluster {
    fn start(arguments: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let mut process = program()
            .args(["run", "--listen", "127.0.0.1:0", "--tables", "40", "--data"])
            .arg(&data)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let url = wait_for_instance(&data, &mut process).url;
        Self {
            _process: RunningProcess(process),
            url,
            _folder: folder,
        }
    }
}

/// An expression for the text of an element.
fn text(id: &str) -> String {
    format!("document.getElementById('{id}').textContent")
}

fn is_visible(id: &str) -> String {
    format!("document.getElementById('{id}').checkVisibility()")
}

/// Makes the window as narrow as a phone, and checks that the page and the labels of the charts fit.
fn assert_fits_on_a_phone(browser: &Browser) {
    browser.emulate_phone(360);
    browser.wait("innerWidth === 360");
    let width = browser.value("document.documentElement.scrollWidth");
    assert!(width.as_u64().unwrap() <= 360, "{width}");
    // The charts are drawn again for the new width.
    let clipped = "[...document.querySelectorAll('.labels li')]
        .filter((label) => label.getBoundingClientRect().right >
            label.closest('.chart').getBoundingClientRect().right).length";
    browser.wait(&format!("{clipped} === 0"));
}

/// Opens the timeline of an outage of node2, selects a period and zooms.
fn assert_history_can_be_explored(browser: &Browser) {
    let click = |selector: &str| {
        browser.value(&format!("document.querySelector('{selector}').click()"));
    };
    click("#outages li:last-child button");
    browser.wait(&format!("{}.endsWith('node2 lost')", text("outage-title")));
    browser.wait(&format!("{}.includes('detection')", text("outage-steps")));
    browser.wait(&format!("{}.includes('table/')", text("outage-tables")));
    click("#outage-close");

    click("#period-Infinity");
    browser.wait(&format!("/^\\d/.test({})", text("range")));
    browser.drag("#sizes .u-over", 100);
    browser.wait(&is_visible("reset-zoom"));
    // A range that begins more than an hour ago shows buckets.
    for _ in 0..8 {
        click("#zoom-out");
    }
    browser.wait(&is_visible("daily"));
    browser.wait(&format!("{} === 'at most 1,000'", text("leases-now")));
    browser.wait(&format!("parseFloat({}) > 0", text("purposes-total")));
    browser.wait(&format!("{}.includes('node2 lost')", text("outages")));
    click("#reset-zoom");
    browser.wait(&is_visible("sizes"));
    assert_eq!(browser.errors(), [""; 0]);
}

/// Counts the frames in which the map is blank, from now on.
const COUNT_BLANK_FRAMES: &str = "(window.blankFrames = 0, (function check() {
    const pixel = document.getElementById('map').getContext('2d').getImageData(0, 0, 1, 1);
    if (pixel.data[3] === 0) blankFrames++;
    requestAnimationFrame(check);
})())";

#[test]
#[ignore = "needs chromedriver"]
fn page_follows_the_cluster_and_injects_faults() {
    let browser = Browser::open();
    let cluster = Cluster::start(&["--allow-faults"]);
    browser.visit(&cluster.url);
    let is_healthy = format!("{} === 'All 1,000 partitions served'", text("headline"));
    browser.wait(&is_healthy);
    // The figures are updated.
    let revision = browser.value(&text("revision"));
    browser.wait(&format!("{} !== {revision}", text("revision")));
    // The first panel has size, ratio and times of each format, and their charts.
    assert_eq!(
        browser.value("document.querySelector('main > section').className"),
        "formats"
    );
    browser.wait(&format!(
        "{}.startsWith('naive177 kB1')",
        text("format-naive")
    ));
    for id in ["format-compact", "format-columnar"] {
        browser.wait(&format!("/B1\\/.* [µm]s.* [µm]s$/.test({})", text(id)));
    }
    for id in ["format-sizes", "format-writes", "format-reads"] {
        browser.wait(&format!(
            "document.querySelectorAll('#{id} .labels li').length === 3"
        ));
    }
    // The map contains the colours of several holders.
    browser.wait(
        "new Set(new Uint32Array(document.getElementById('map').getContext('2d')
            .getImageData(0, 0, 200, 60).data.buffer)).size > 2",
    );

    browser.value(COUNT_BLANK_FRAMES);
    browser.value(&format!("{KILL}.click()"));
    let headline = text("headline");
    browser.wait(&format!("{headline}.endsWith(' partitions not served')"));
    browser.wait(&format!("{}.startsWith('for ')", text("outage-time")));
    let level = browser.value("document.documentElement.dataset.level");
    assert_eq!(level, "bad");
    // The other nodes take over.
    browser.wait(&format!("{} === 'node2 is down'", text("headline")));
    // The outage is listed, and has ended.
    let outages = text("outages");
    let is_listed = format!("{outages}.includes('node2 lost') && !{outages}.includes('so far')");
    browser.wait(&is_listed);
    assert_eq!(browser.value("blankFrames"), 0);

    // After a reload the page still has the events and the outage.
    browser.visit(&cluster.url);
    browser.wait(&format!("{}.includes('crash-node node2')", text("events")));
    browser.wait(&is_listed);

    // The same button starts the node again. The keyboard can reach it.
    browser.value("document.activeElement.blur()");
    let has_focus = format!("document.activeElement === {KILL}");
    let is_reachable = (0..40).any(|_| {
        browser.press(TAB);
        browser.value(&has_focus) == true
    });
    assert!(is_reachable);
    let outline = browser.value("getComputedStyle(document.activeElement).outlineStyle");
    assert_ne!(outline, "none");
    browser.press(ENTER);
    browser.wait(&is_healthy);

    // Errors are shown.
    browser.value(
        "(document.getElementById('create-count').value = 1e9,
          document.getElementById('create').noValidate = true,
          document.getElementById('create').requestSubmit())",
    );
    browser.wait(&format!(
        "{}.startsWith('Failed: ')",
        text("command-result")
    ));
    let errors = browser.errors();
    let mut errors = errors.iter();
    assert!(
        errors.all(|error| error.contains("/v1/tables")),
        "{errors:?}"
    );

    // Terms in the charts have an explanation.
    browser.value("document.querySelector('.labels [data-term=entropy]').focus()");
    browser.wait(&is_visible("explanation"));
    browser.value("document.activeElement.blur()");
    browser.wait(&format!("!{}", is_visible("explanation")));
    let safety = browser.value(&text("margins-now"));
    assert!(safety.as_str().unwrap().starts_with("Safe: "), "{safety}");

    assert_history_can_be_explored(&browser);

    // Simulated nodes have connections too. Without requests, the load is hidden.
    assert_eq!(browser.value(&is_visible("exchange")), true);
    assert_eq!(browser.value(&is_visible("load")), false);
    assert_fits_on_a_phone(&browser);

    drop(cluster);
    browser.wait(&format!("{}.startsWith('No connection')", text("headline")));
}

/// Collects the stack traces of the page's uncaught errors in `uncaught`, and lets a test disturb the page's requests. With
/// `isOffline` they fail. Those that begin with `sessionStorage.path` get the response `sessionStorage.body`.
const DISTURB_REQUESTS: &str = "{
    Object.assign(window, { uncaught: [], failures: 0, isOffline: false });
    addEventListener('error', (event) => uncaught.push(event.error.stack));
    addEventListener('unhandledrejection', (event) => uncaught.push(event.reason.stack));
    const realFetch = fetch;
    window.fetch = async (path, options) => {
        if (isOffline) {
            failures++;
            throw new TypeError('Failed to fetch');
        }
        if (path.startsWith(sessionStorage.path)) return new Response(sessionStorage.body);
        return realFetch(path, options);
    };
}";

#[test]
#[ignore = "needs chromedriver"]
fn page_hides_failed_requests_but_not_its_own_errors() {
    let browser = Browser::open();
    let cluster = Cluster::start(&["--allow-faults"]);
    browser.run_before_each_page(DISTURB_REQUESTS);
    browser.visit(&cluster.url);
    browser.wait(&format!(
        "{} === 'All 1,000 partitions served'",
        text("headline")
    ));

    browser.value("isOffline = true");
    browser.value("snapshot.click()");
    let result = text("command-result");
    browser.wait(&format!(
        "{result} === 'Failed: the server does not respond'"
    ));
    browser.wait("failures > 3");
    browser.value("isOffline = false");
    assert_eq!(browser.value("uncaught.join()"), "");

    // A response that the page does not expect makes its own code fail.
    let respond = |path: &str, body: &str| {
        browser.value(&format!(
            "(sessionStorage.path = '{path}', sessionStorage.body = '{body}', uncaught = [])"
        ));
    };
    let wait_for_errors = |count: usize, function: &str| {
        browser.wait(&format!(
            "uncaught.filter((stack) => stack.includes('{function}')).length >= {count}"
        ));
    };
    // The second error shows that the requests go on after the first one.
    respond("v1/status", "{}");
    wait_for_errors(2, "refreshStatus");
    respond("v1/hot", "null");
    wait_for_errors(2, "poll");

    respond("v1/snapshot", "null");
    browser.value("snapshot.click()");
    wait_for_errors(1, "sendCommand");
    respond("v1/leases/", "{}");
    browser.value("map.dispatchEvent(new KeyboardEvent('keydown', { key: 'ArrowRight' }))");
    wait_for_errors(1, "showLease");
    respond("v1/outages?", "null");
    browser.value("void import('./page/history.js').then((module) => module.expireHistory())");
    wait_for_errors(1, "history.js");
    respond("v1/outages/", "{}");
    browser.value("void import('./page/outages.js').then((module) => module.openOutage(1))");
    wait_for_errors(1, "openOutage");

    // The page requests these when it is opened.
    for (path, body, function) in [
        ("v1/tables", "{}", "partitions.js"),
        ("v1/timeline", "{}", "loadRecent"),
        ("v1/events", "data: null\\n\\n", "onEvent"),
    ] {
        respond(path, body);
        browser.visit(&cluster.url);
        wait_for_errors(1, function);
    }
}

#[test]
#[ignore = "needs chromedriver"]
fn page_asks_for_the_token_and_hides_forbidden_controls() {
    let browser = Browser::open();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    std::fs::write(&file, "correct-horse-battery-staple\n").unwrap();
    let cluster = Cluster::start(&[
        "--allow-faults",
        "--reader-token-file",
        file.to_str().unwrap(),
    ]);
    browser.visit(&cluster.url);
    browser.wait("document.getElementById('token').open");
    browser.press("wrong");
    browser.press(ENTER);
    browser.wait("!document.getElementById('token-wrong').hidden");
    browser.press("correct-horse-battery-staple");
    browser.press(ENTER);
    let is_healthy = format!("{} === 'All 1,000 partitions served'", text("headline"));
    browser.wait(&is_healthy);
    let is_open = browser.value("document.getElementById('token').open");
    assert_eq!(is_open, false);
    assert_eq!(browser.value(&format!("{KILL}.checkVisibility()")), false);
    let hint = "document.querySelector('.read-only-hint').checkVisibility()";
    assert_eq!(browser.value(hint), true);
    // After a reload the page still has the token.
    browser.errors();
    browser.visit(&cluster.url);
    browser.wait(&is_healthy);
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn page_shows_the_traffic_with_node_processes() {
    let browser = Browser::open();
    let server = serve_simulation(120);
    exchange::show(&server.view, 10);
    browser.visit(&server.url);
    browser.wait(&is_visible("exchange"));
    let ratio = browser.value(&text("ratio"));
    assert_eq!(
        ratio,
        "compression 3.50 : 1, all packets with headers 2.72 : 1"
    );
    assert_eq!(browser.value(&text("peers-now")), "1 of 2 connected");
    let first = browser.value("document.querySelector('.peer').textContent");
    assert!(first.as_str().unwrap().contains("node8"), "{first}");

    // A rate needs two measurements.
    exchange::show(&server.view, 20);
    browser.wait(&format!("{}.includes('remote lz4 ')", text("rates-now")));
    assert_fits_on_a_phone(&browser);
    browser.wait("document.getElementById('peers').clientHeight > 20");
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn page_shows_the_load_and_the_hottest_tables() {
    let browser = Browser::open();
    let server = serve_simulation(60);
    load::show(&server.view);
    browser.visit(&server.url);
    browser.wait(&is_visible("load"));
    browser.wait(&format!("{}.startsWith('node1 1.56×')", text("loads-now")));
    let first = browser.value("document.querySelector('.hot').textContent");
    let first = first.as_str().unwrap();
    assert!(
        first.contains("table/7") && first.contains("a split does not help"),
        "{first}"
    );
    assert_fits_on_a_phone(&browser);
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[cfg(unix)]
#[ignore = "needs chromedriver"]
fn page_of_a_driver_shows_what_is_unknown_and_offers_no_faults() {
    use crate::support::processes::{Instance, Node};

    let browser = Browser::open();
    let driver = Instance::start(&["--lease-interval", "30s"]);
    browser.visit(&driver.url);
    browser.wait(&format!("{} === 'Waiting for nodes'", text("headline")));
    let names = ["storage-7.eu-west-1.internal.example.org", "b", "a"];
    let nodes = names.map(|name| Node::start(&driver, name, &[]));
    browser.wait(&format!(
        "{} === 'All 40 partitions served'",
        text("headline")
    ));
    assert_eq!(browser.value(&text("role")), "active");
    assert_eq!(browser.value(&format!("{KILL}.checkVisibility()")), false);
    assert_eq!(browser.value(&is_visible("create")), true);

    // Each control asks first, and Enter cancels.
    let choose_format = "(format.value = 'naive', format.onchange(), 0)";
    for control in [
        choose_format,
        "create.requestSubmit()",
        "snapshot.click()",
        "document.querySelector('.drain').click()",
    ] {
        browser.value(control);
        browser.wait(&is_visible("confirm"));
        browser.press(ENTER);
        browser.wait(&format!(
            "!{} && format.value === 'columnar'",
            is_visible("confirm")
        ));
    }
    assert_eq!(browser.value(&text("command-result")), "");
    assert_eq!(driver.status().format, "columnar");
    browser.value(choose_format);
    browser.press(&format!("{TAB}{ENTER}"));
    driver.until("the format has changed", |status| status.format == "naive");

    let status = driver.status();
    let holder = status.nodes.iter().max_by_key(|node| node.leases).unwrap();
    nodes[names
        .iter()
        .position(|name| **name == *holder.name)
        .unwrap()]
    .signal("STOP");
    browser.wait(&format!(
        "{} === '{} partitions unknown'",
        text("headline"),
        holder.leases
    ));
    browser.wait("document.querySelector('.node[data-state=unknown]')");
    assert_fits_on_a_phone(&browser);
    assert_eq!(browser.errors(), [""; 0]);
}
