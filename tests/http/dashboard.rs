//! The dashboard in a real browser.

mod buttons;
mod changes;
mod cluster;
mod connection;
mod health;
mod holders;
mod margin;
mod peaks;
mod range;
mod selection;
mod token;

use self::cluster::Cluster;
use crate::support::browser::{Browser, ENTER, TAB};
use crate::support::server::serve_simulation;
use crate::support::{exchange, load};

/// The button that crashes or starts the selected node.
const KILL: &str = "document.querySelector('.kill')";

const SELECT_NODE2: &str = "document.querySelector('.node[data-node=node2]').click()";

/// An expression for the text of an element.
fn text(id: &str) -> String {
    format!("document.getElementById('{id}').textContent")
}

fn text_of(browser: &Browser, id: &str) -> String {
    browser.value(&text(id)).as_str().unwrap().to_owned()
}

/// Opens the map of a cluster whose partitions are all served, and waits until it is drawn.
fn open_map(browser: &Browser) {
    // The panel is open while the first leases are granted, and a click would then close it.
    browser.wait("!document.getElementById('partitions').open");
    // The list of peers is filled when it comes into view. That moves the panel, so a click at the
    // same moment would miss it.
    browser.value("document.getElementById('partitions').scrollIntoView()");
    wait_for_text(browser, "peers-now", "connected$");
    browser.click("summary");
    browser.wait("map.style.width");
}

/// Waits until the text of an element matches a regular expression.
fn wait_for_text(browser: &Browser, id: &str, pattern: &str) {
    browser.wait(&format!("/{pattern}/.test({})", text(id)));
}

fn is_visible(id: &str) -> String {
    format!("document.getElementById('{id}').checkVisibility()")
}

/// Makes the window as narrow as a phone, and checks that the page and the labels of the charts
/// fit.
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
    browser.wait(&is_visible("shares"));
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[ignore = "needs chromedriver"]
fn first_screen_says_what_is_stored_and_how_much_it_saves() {
    let browser = Browser::open();
    let cluster = Cluster::start(&["--nodes", "5"]);
    browser.visit(&cluster.url);
    let wait_for_text = |id: &str, pattern: &str| wait_for_text(&browser, id, pattern);
    let wait_for_lines = |id: &str, count: usize| {
        browser.wait(&format!(
            "document.querySelectorAll('#{id} .labels li').length === {count}"
        ));
    };
    wait_for_text("health", "^All 1,000 partitions served$");
    wait_for_text("saving", r"^\d\d× smaller than naive$");
    wait_for_text("saving-details", "stored as compact: .*B instead of .*B$");
    wait_for_text("format-naive", r"^naive 177 kB ≈ \d");
    wait_for_text("formats-notes", r"With deltas, it is \d+ % of");
    wait_for_text(
        "format-compact",
        r"^compact stored\d.*× smaller.* [µm]s.* [µm]s",
    );
    wait_for_text("format-columnar", "^columnar ≈ .*× smaller.* [µm]s.* [µm]s");
    for id in ["sizes", "encoding", "decoding"] {
        wait_for_lines(id, 3);
    }
    let count_on_screen = |selector: &str| {
        browser.value(&format!(
            "[...document.querySelectorAll('{selector}')].filter((part) =>
                part.checkVisibility() && part.getBoundingClientRect().top < innerHeight).length"
        ))
    };
    assert_eq!(count_on_screen(".chart"), 4);
    // Seven buttons are for the selected node, one is for the driver, and one for the largest
    // batch.
    assert_eq!(count_on_screen(".overview button"), 9);
    let misleading = "document.body.innerText.match(/snapshot|not served/i)";
    assert!(browser.value(misleading).is_null());
    let asks_for_peers = "performance.getEntries().some(({ name }) => name.endsWith('v1/peers'))";
    assert_eq!(browser.value(asks_for_peers), false);

    // The range applies to the headline, the table and the charts.
    browser.value("import('./page/range.js').then((module) => module.zoom(1e9, 2e9))");
    wait_for_text("saving", "^No batches in this range$");
    wait_for_text("format-naive", "^naive – – – –");
    for id in ["sizes", "encoding", "decoding"] {
        wait_for_lines(id, 0);
    }
    browser.value("document.getElementById('reset-zoom').click()");

    // With deltas, no format has the stored size, so it gets its own row and line.
    browser.value("(layout.value = 'delta', layout.onchange(), store.requestSubmit())");
    browser.click("#confirm-yes");
    wait_for_text("saving-details", "stored as compact with deltas");
    browser.wait(&is_visible("format-stored"));
    browser.wait(&is_visible("snapshot"));
    wait_for_lines("sizes", 4);

    let highest = "import('./page/chart.js').then((module) =>
        module.highestWithoutOutlier([[9000, 40, null, 50], [70], []]))";
    assert_eq!(browser.value(highest), 100);
    let texts = "import('./page/format.js').then(({ comparison, duration }) => [
        ...[4.52, 29.1, 42548, 0.5].map((naive) => comparison(1, naive)),
        ...[850, 32100, 3600000, 16557000].map(duration)].join('; '))";
    assert_eq!(
        browser.value(texts),
        "4.5× smaller; 29× smaller; 42,500× smaller; 2.0× larger; 850ms; 32.1s; 1h; 4h 35m"
    );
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
    // With these leases a crash causes an outage of at least 20 s, which even a slow browser shows.
    let cluster = Cluster::start(&["--lease-interval", "40s"]);
    browser.visit(&cluster.url);
    let is_healthy = format!("{} === 'All 1,000 partitions served'", text("health"));
    browser.wait(&is_healthy);
    // The revision is updated.
    let revision = format!("{}.match(/Revision \\d+/)?.[0]", text("clock"));
    browser.wait(&revision);
    browser.wait(&format!("{revision} !== {}", browser.value(&revision)));
    // The map is folded away. It contains the colours of several holders.
    assert_eq!(browser.value("partitions.open"), false);
    browser.value("document.querySelector('summary').click()");
    browser.wait(
        "new Set(new Uint32Array(document.getElementById('map').getContext('2d')
            .getImageData(0, 0, 200, 60).data.buffer)).size > 2",
    );

    browser.value(COUNT_BLANK_FRAMES);
    browser.value(SELECT_NODE2);
    browser.value(&format!("{KILL}.click()"));
    let health = text("health");
    let outage_time = text("outage-time");
    browser.wait(&format!(
        "{health}.endsWith(' partitions not served') && {outage_time}.startsWith('for ')
            && document.documentElement.dataset.level === 'bad'"
    ));
    // The other nodes take over.
    browser.wait(&format!("{} === 'node2 is down'", text("health")));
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
    browser.value(SELECT_NODE2);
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

    // A node that is cut off is not shown as up.
    browser.value(SELECT_NODE2);
    browser.value("document.querySelector('[aria-label=\"Cut off 10s node2\"]').click()");
    browser.wait(&format!("{}.includes('node2cut off')", text("rows")));

    // The driver has a row, with a button that restarts it.
    browser.wait(&format!("{}.startsWith('driver1active')", text("drivers")));
    browser.value("document.querySelector('#drivers button').click()");
    browser.wait(&format!("{}.includes('crash-driver')", text("events")));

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
    browser.value(
        "document.querySelector('.labels [data-term=margin]').focus({ preventScroll: true })",
    );
    browser.wait(&is_visible("explanation"));
    browser.value("document.activeElement.blur()");
    browser.wait(&format!("!{}", is_visible("explanation")));
    let safety = browser.value(&text("margins-now"));
    assert!(safety.as_str().unwrap().starts_with("Safe: "), "{safety}");

    assert_history_can_be_explored(&browser);

    // Simulated nodes have connections too. Without requests, the load is hidden.
    browser.value("exchange.scrollIntoView()");
    browser.wait(&format!("{}.includes('node3')", text("peers")));
    assert_eq!(browser.value(&is_visible("load")), false);
    assert_fits_on_a_phone(&browser);

    drop(cluster);
    browser.wait(&format!("{}.startsWith('No connection')", text("health")));
}

/// Collects the stack traces of the page's uncaught errors in `uncaught`, and lets a test disturb
/// the page's requests. With `isOffline` they fail. Those that begin with `sessionStorage.path` get
/// the response `sessionStorage.body`.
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
    let cluster = Cluster::start(&[]);
    browser.run_before_each_page(DISTURB_REQUESTS);
    browser.visit(&cluster.url);
    browser.wait(&format!(
        "{} === 'All 1,000 partitions served'",
        text("health")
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
        // After a slow response, the page pauses for up to 50 s, so each error gets its own wait.
        for errors in 1..=count {
            browser.wait(&format!(
                "uncaught.filter((stack) => stack.includes('{function}')).length >= {errors}"
            ));
        }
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
    browser.value("document.querySelector('summary').click()");
    browser.wait("map.style.width");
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
    let cluster = Cluster::start(&["--reader-token-file", file.to_str().unwrap()]);
    browser.visit(&cluster.url);
    browser.wait("document.getElementById('token').open");
    browser.press("wrong");
    browser.press(ENTER);
    browser.wait("!document.getElementById('token-wrong').hidden");
    browser.press("correct-horse-battery-staple");
    browser.press(ENTER);
    let is_healthy = format!("{} === 'All 1,000 partitions served'", text("health"));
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
    browser.value("exchange.scrollIntoView()");
    browser.wait(&text("ratio"));
    let ratio = browser.value(&text("ratio"));
    assert_eq!(
        ratio,
        "with headers, sent packets are 2.7× smaller than their data"
    );
    assert_eq!(browser.value(&text("peers-now")), "1 of 2 connected");
    let first = browser.value("document.querySelector('.peer').textContent");
    assert!(first.as_str().unwrap().contains("node8"), "{first}");

    // The totals are there at once. A rate needs two measurements.
    let traffic = text("traffic");
    assert_eq!(
        browser.value(&format!("/remote lz4[1-9]/.test({traffic})")),
        true
    );
    exchange::show(&server.view, 20);
    browser.wait(&format!(
        "/remote lz4[^B]+B[1-9][^B]+B.s now/.test({traffic})"
    ));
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
    use crate::support::owner::owner_file;
    use crate::support::processes::{Instance, Node};

    let browser = Browser::open();
    let driver = Instance::start(&["--lease-interval", "30s"]);
    // The driver's user can read without a token, and the driver's link allows changes too.
    browser.visit(&driver.url);
    browser.wait(&format!("{} === 'Waiting for nodes'", text("health")));
    assert_eq!(browser.value(&is_visible("create")), false);
    let link = format!("file://{}", owner_file(&driver.url, "html").display());
    browser.visit(&link);
    browser.wait("document.documentElement.dataset.access === 'full'");
    assert_eq!(browser.value("location.href"), format!("{}/", driver.url));
    let names = ["storage-7.eu-west-1.internal.example.org", "b", "a"];
    let nodes = names.map(|name| Node::start(&driver, name, &[]));
    browser.wait(&format!(
        "{} === 'All 40 partitions served'",
        text("health")
    ));
    browser.wait(&format!(
        "{}.endsWith('this driver is active')",
        text("nodes-now")
    ));
    assert_eq!(browser.value(&format!("{KILL}.checkVisibility()")), false);
    assert_eq!(browser.value(&is_visible("create")), true);

    // Each control asks first, and Enter cancels.
    let choose_format = "(format.value = 'naive', format.onchange(), store.requestSubmit())";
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
    wait_for_text(&browser, "events", "format changed to naive");

    let status = driver.status();
    let holder = status.nodes.iter().max_by_key(|node| node.leases).unwrap();
    nodes[names
        .iter()
        .position(|name| **name == *holder.name)
        .unwrap()]
    .signal("STOP");
    browser.wait(&format!(
        "{} === '{} partitions unknown'",
        text("health"),
        holder.leases
    ));
    browser.wait("document.querySelector('.node[data-state=unknown]')");
    browser.wait("partitions.open");
    assert_fits_on_a_phone(&browser);
    assert_eq!(browser.errors(), [""; 0]);
}
