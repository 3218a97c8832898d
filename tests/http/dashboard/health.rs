//! The banner with the health of the cluster.

use std::time::{Duration, Instant};

use leasehold_daemon::status::{DriverState, Status};
use serde_json::json;

use super::holders::OUTAGE_PIXELS;
use super::{Cluster, assert_fits_on_a_phone, text, text_of, wait_for_text};
use crate::client::get;
use crate::support::browser::Browser;
use crate::support::server::serve_simulation;
use crate::support::stall::repeat_if_stalled;

#[test]
#[ignore = "needs chromedriver"]
fn banner_counts_all_outages_that_overlap() {
    let browser = Browser::open();
    // Without other replicas, each outage lasts until the test starts its node again.
    let cluster = Cluster::start(&["--nodes", "4", "--replicas", "1", "--speed", "2"]);
    let operate = |action: &str, node: &str| {
        let operation = json!({"do": action, "node": node});
        cluster.send("POST", "/v1/operations", &operation.to_string());
    };
    browser.visit(&cluster.url);
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");
    operate("crash-node", "node1");
    cluster.let_time_pass(4_000);
    operate("crash-node", "node2");
    wait_for_text(&browser, "health-details", "2 overlapping outages");
    browser.wait(&format!("{OUTAGE_PIXELS} > 0"));

    // When the first outage has ended, the time still counts from its start.
    operate("start-node", "node1");
    let outages = || cluster.get("/v1/outages")["outages"].take();
    let from = outages()[0]["from_ms"].as_u64().unwrap();
    let status = cluster.until("only the second outage is left", |status| {
        status["outage"]["from"].as_u64() > Some(from)
    });
    let unserved = 1_000 - status["served"].as_u64().unwrap();
    wait_for_text(
        &browser,
        "health",
        &format!("^{unserved} partitions not served$"),
    );
    browser.value(
        "import('./page/cluster.js').then(({ cluster }) => void (window.cluster = cluster))",
    );
    let shown_millis = format!(
        r"[...{}.matchAll(/([\d.]+)([ms])/g)].reduce((sum, [, n, unit]) => sum + n * (unit === 'm' ? 60000 : 1000), 0)",
        text("outage-time")
    );
    browser.wait(&format!(
        "{shown_millis} > cluster.status.time - {from} - 1000"
    ));

    operate("start-node", "node2");
    cluster.until("both outages have ended", |status| status["outages"] == 2);
    let outages = outages();
    let partitions: u64 = (0..2)
        .map(|i| outages[i]["partitions"].as_u64().unwrap())
        .sum();
    let length = outages[1]["to_ms"].as_u64().unwrap() - from;
    let length = browser.value(&format!(
        "import('./page/format.js').then(({{ seconds }}) => seconds({length}))"
    ));
    let expected = format!(
        "2 outages affected up to {partitions} partitions for {} until",
        length.as_str().unwrap()
    );
    wait_for_text(&browser, "health-details", &expected);

    // The banner is about the present, whatever range the charts show.
    browser.visit(&format!(
        "{}/#since=2001-01-01&until=2001-01-02",
        cluster.url
    ));
    browser.reload();
    wait_for_text(&browser, "saving", "^No batches in this range$");
    wait_for_text(&browser, "health-details", &expected);
    assert_eq!(browser.errors(), [""; 0]);
}

#[test]
#[cfg(unix)]
#[ignore = "needs chromedriver"]
fn banner_of_a_driver_counts_the_partitions_of_all_lost_nodes() {
    use leasehold_test_util::eventually;

    use crate::support::processes::{Instance, Node};

    let browser = Browser::open();
    let driver = Instance::start(&["--replicas", "3"]);
    let mut nodes = ["a", "b", "c"].map(|name| Node::start(&driver, name, &[]));
    driver.until_held();
    browser.visit(&driver.url);
    wait_for_text(&browser, "health", "^All 40 partitions served$");
    nodes[0].kill();
    // The second node is lost after a later renewal, so its leases expire later.
    let renewals = driver.status().renewals;
    driver.until("the leases are renewed", |status| {
        status.renewals > renewals
    });
    nodes[1].kill();
    driver.until("the last node serves all", |status| {
        status.nodes[2].leases == 40 && status.open_outages == 0 && status.outages > 0
    });
    // A stall of the machine can add an outage at any time, so each attempt reads the list again.
    eventually("the banner agrees with the recorded outages", || {
        let list = driver.get("/v1/outages");
        let outages = list["outages"].as_array().unwrap().iter();
        let partitions: u64 = outages
            .map(|outage| outage["partitions"].as_u64().unwrap())
            .sum();
        let details = text_of(&browser, "health-details");
        let recent = details
            .split_once("served.")
            .map_or("", |(_, recent)| recent);
        let is_counted = recent.contains(&format!(" {} partitions ", partitions.min(40)));
        is_counted.then_some(()).ok_or(details)
    });
}

#[test]
#[cfg_attr(unix, ignore = "needs chromedriver")]
#[cfg_attr(not(unix), ignore = "needs Unix")]
fn page_of_a_stopped_process_is_stale_within_10_seconds() {
    let browser = Browser::open();
    let cluster = Cluster::start(&["--lease-interval", "2m"]);
    browser.visit(&cluster.url);
    let look = "document.documentElement.dataset.level + ' ' + getComputedStyle(document.querySelector('main')).filter";
    let is_healthy = format!("{look} === 'good none'");
    repeat_if_stalled(|| {
        browser.wait(&is_healthy);
        cluster.signal("STOP");
        let stopped_at = Instant::now();
        browser.wait(&format!("{look} === 'bad grayscale(1)'"));
        let delay = stopped_at.elapsed();
        let title = text_of(&browser, "health");
        cluster.signal("CONT");
        assert!(delay < Duration::from_secs(10), "{delay:?}");
        assert!(title.starts_with("Stale since "), "{title}");
    });
    browser.wait(&is_healthy);
}

#[test]
#[ignore = "needs chromedriver"]
fn banner_has_the_error_and_each_warning_of_the_status() {
    let browser = Browser::open();
    let server = serve_simulation(60);
    server.view.update_status(|status| {
        status.groups = 25;
        status.leases = 25;
        status.margin_ms = Some(-102);
        status.lease_wait = Some("new leases <b>wait</b>".to_owned());
        status.compaction_warning = Some("the user lacks the role root".to_owned());
        status.misread_batches = 1;
        status.broken_assumptions = vec!["clocks differ by 1s".to_owned()];
    });
    browser.visit(&server.url);
    // Each change adds to the earlier ones, and gives the banner another title or another warning.
    let changes: [fn(&mut Status); 8] = [
        |status| status.served = 25,
        |status| status.drivers = vec![DriverState::Active],
        |status| status.overdue_margin_ms = Some(300),
        |status| status.served = 20,
        |status| status.error = Some("the disk is full".to_owned()),
        |status| status.without_candidate = 5,
        |status| status.unknown = 2,
        |status| status.command = "driver".to_owned(),
    ];
    for change in changes {
        server.view.update_status(|status| {
            change(status);
            status.revision += 1;
        });
        let status = get(&server.url, "/v1/status");
        wait_for_text(
            &browser,
            "clock",
            &format!("^Revision {} ", status["revision"]),
        );
        let warnings = status["warnings"].as_array().unwrap();
        assert!(warnings.len() >= 4, "{warnings:?}");
        let texts = warnings
            .iter()
            .flat_map(|warning| [&warning["summary"], &warning["details"]]);
        for text in texts
            .chain([&status["error"]])
            .filter(|text| !text.is_null())
        {
            browser.wait(&format!(
                "document.querySelector('.health').innerText.toLowerCase().includes({text}.toLowerCase())"
            ));
        }
        assert_ne!(
            browser.value("document.documentElement.dataset.level"),
            "good"
        );
    }
    assert_fits_on_a_phone(&browser);
    assert_eq!(browser.errors(), [""; 0]);
}
