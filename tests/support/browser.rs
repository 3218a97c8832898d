//! A headless Chromium, controlled by `chromedriver` over the WebDriver protocol.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use leasehold_test_util::{RunningProcess, eventually};
use serde_json::{Value, json};
use tempfile::TempDir;

/// WebDriver's code of the Tab key.
pub const TAB: &str = "\u{e004}";
/// WebDriver's code of the Enter key.
pub const ENTER: &str = "\u{e007}";
/// WebDriver's code of the Escape key.
pub const ESCAPE: &str = "\u{e00c}";
/// WebDriver's code of the key with the arrow that points down.
pub const ARROW_DOWN: &str = "\u{e015}";

/// A browser window. Dropping it ends the browser and `chromedriver`.
pub struct Browser {
    /// `chromedriver`. It outlives the session.
    _driver: RunningProcess,
    session: String,
    /// Chromium does not remove its temporary files.
    _folder: TempDir,
}

impl Browser {
    /// Opens a window.
    pub fn open() -> Self {
        let folder = TempDir::new().unwrap();
        let (driver, port) = eventually("chromedriver listens", || start_driver(folder.path()));
        let mut browser = Self {
            _driver: driver,
            session: String::new(),
            _folder: folder,
        };
        let url = format!("http://127.0.0.1:{port}/session");
        let options = json!({
            "args": [
                "--headless=new", "--disable-gpu", "--window-size=1440,900",
                // Containers run as root, which gets no sandbox, and often have no /dev/shm.
                "--no-sandbox", "--disable-dev-shm-usage",
                // Loading the pop-ups of the address bar doubles the CPU time of a start.
                "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup",
            ],
        });
        let capabilities = json!({"capabilities": {"alwaysMatch": {
            "goog:chromeOptions": options,
            "goog:loggingPrefs": {"browser": "ALL"},
        }}});
        let session = post(&url, &capabilities);
        browser.session = format!("{url}/{}", session["sessionId"].as_str().unwrap());
        browser
    }

    /// Opens a page and waits until it is loaded.
    pub fn visit(&self, url: &str) {
        post(&format!("{}/url", self.session), &json!({"url": url}));
    }

    /// Runs a script in each page that is opened from now on, before the page's own scripts.
    pub fn run_before_each_page(&self, script: &str) {
        self.call_devtools(
            "Page.addScriptToEvaluateOnNewDocument",
            &json!({"source": script}),
        );
    }

    /// Sends a command of the Chrome DevTools Protocol.
    fn call_devtools(&self, method: &str, params: &Value) {
        let command = json!({"cmd": method, "params": params});
        post(&format!("{}/goog/cdp/execute", self.session), &command);
    }

    /// Evaluates a JavaScript expression in the page.
    pub fn value(&self, expression: &str) -> Value {
        let body = json!({"script": format!("return {expression}"), "args": []});
        post(&format!("{}/execute/sync", self.session), &body)
    }

    /// Waits until an expression is true.
    pub fn wait(&self, expression: &str) {
        eventually(&format!("waited for {expression}"), || {
            let is_true = self.value(&format!("Boolean({expression})")) == json!(true);
            let page = || format!("the page says {}", self.value("document.body.innerText"));
            is_true.then_some(()).ok_or_else(page)
        });
    }

    /// Presses and releases keys, one after the other.
    pub fn press(&self, keys: &str) {
        let mut actions = Vec::new();
        for key in keys.chars() {
            actions.push(json!({"type": "keyDown", "value": key}));
            actions.push(json!({"type": "keyUp", "value": key}));
        }
        let keyboard = json!({"type": "key", "id": "keyboard", "actions": actions});
        let url = format!("{}/actions", self.session);
        post(&url, &json!({"actions": [keyboard]}));
    }

    /// Drags the mouse from the middle of an element to the right. `distance` is in pixels.
    pub fn drag(&self, selector: &str, distance: u32) {
        let origin = self.value(&format!("document.querySelector('{selector}')"));
        let actions = json!([
            {"type": "pointerMove", "origin": origin, "x": 0, "y": 0},
            {"type": "pointerDown", "button": 0},
            {"type": "pointerMove", "origin": "pointer", "x": distance, "y": 0},
            {"type": "pointerUp", "button": 0},
        ]);
        self.use_mouse(&actions);
    }

    /// Clicks on an element with the mouse. Fails if the element is hidden or covered.
    pub fn click(&self, selector: &str) {
        let query = json!({"using": "css selector", "value": selector});
        let found = post(&format!("{}/element", self.session), &query);
        let (_, id) = found.as_object().unwrap().iter().next().unwrap();
        let url = format!("{}/element/{}/click", self.session, id.as_str().unwrap());
        post(&url, &json!({}));
    }

    /// Double-clicks on a button. Its command gets an answer between the two clicks, as it can from
    /// a local server.
    pub fn double_click(&self, selector: &str) {
        let element = format!("document.querySelector('{selector}')");
        self.value(&format!("{element}.scrollIntoView({{ block: 'center' }})"));
        let area = self.value(&format!("{element}.getBoundingClientRect().toJSON()"));
        let middle = |from: &str, to: &str| {
            f64::midpoint(area[from].as_f64().unwrap(), area[to].as_f64().unwrap())
        };
        // WebDriver would count the clicks by its own clock, and make two single ones of them if
        // the page takes long to handle the first.
        for count in [1, 2] {
            self.wait(&format!("{element}.ariaBusy !== 'true'"));
            for kind in ["mousePressed", "mouseReleased"] {
                let event = json!({
                    "type": kind, "button": "left", "clickCount": count,
                    "x": middle("left", "right"), "y": middle("top", "bottom"),
                });
                self.call_devtools("Input.dispatchMouseEvent", &event);
            }
        }
    }

    /// Clicks with the mouse at a point of the window, in pixels.
    pub fn click_at(&self, x: u64, y: u64) {
        self.use_mouse(&json!([
            {"type": "pointerMove", "origin": "viewport", "x": x, "y": y},
            {"type": "pointerDown", "button": 0},
            {"type": "pointerUp", "button": 0},
        ]));
    }

    fn use_mouse(&self, actions: &Value) {
        let mouse = json!({"type": "pointer", "id": "mouse", "actions": actions});
        let url = format!("{}/actions", self.session);
        post(&url, &json!({"actions": [mouse]}));
    }

    /// Loads the page again, and waits until it is loaded.
    pub fn reload(&self) {
        post(&format!("{}/refresh", self.session), &json!({}));
    }

    /// Sets the browser's time zone, such as `Europe/Paris`.
    pub fn emulate_time_zone(&self, zone: &str) {
        self.call_devtools(
            "Emulation.setTimezoneOverride",
            &json!({"timezoneId": zone}),
        );
    }

    /// Emulates the screen of a phone.
    pub fn emulate_phone(&self, width: u32) {
        let screen = json!({"width": width, "height": 800, "deviceScaleFactor": 2, "mobile": true});
        self.call_devtools("Emulation.setDeviceMetricsOverride", &screen);
    }

    /// Errors and failed requests of the page since the last call.
    pub fn errors(&self) -> Vec<String> {
        let log = post(
            &format!("{}/se/log", self.session),
            &json!({"type": "browser"}),
        );
        let entries = log.as_array().unwrap().iter();
        let errors = entries.filter(|entry| entry["level"] == "SEVERE");
        errors.map(|entry| entry["message"].to_string()).collect()
    }

    /// Emulates a type of media, `screen` or `print`, for a user who prefers dark colours.
    pub fn emulate_dark_media(&self, media: &str) {
        let features = json!([{"name": "prefers-color-scheme", "value": "dark"}]);
        let params = json!({"media": media, "features": features});
        self.call_devtools("Emulation.setEmulatedMedia", &params);
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Killing only the driver would leave the browser running.
        if !self.session.is_empty() {
            let _ = ureq::delete(&self.session).call();
        }
    }
}

/// Starts `chromedriver`, and returns its port.
///
/// It chooses a free IPv6 port, and exits if the IPv4 port with that number is in use. The error
/// has its output.
fn start_driver(folder: &Path) -> Result<(RunningProcess, String), String> {
    let mut child = Command::new("chromedriver")
        .env("TMPDIR", folder)
        .arg("--port=0")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("chromedriver must be installed");
    let output = BufReader::new(child.stdout.take().unwrap());
    let driver = RunningProcess(child);
    let mut lines = Vec::new();
    for line in output.lines().map_while(Result::ok) {
        if let Some((_, port)) = line.split_once("successfully on port ") {
            return Ok((driver, port.trim_end_matches('.').to_owned()));
        }
        lines.push(line);
    }
    Err(lines.join("\n"))
}

fn post(url: &str, body: &Value) -> Value {
    let request = ureq::post(url).config().http_status_as_error(false).build();
    let mut response: Value = request
        .send_json(body)
        .unwrap()
        .body_mut()
        .read_json()
        .unwrap();
    let value = response["value"].take();
    assert!(value["error"].is_null(), "{url}: {value}");
    value
}
