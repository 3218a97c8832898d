//! The dialog that asks for a token, and links that have one.

use tempfile::TempDir;

use super::{Cluster, is_visible, wait_for_text};
use crate::support::browser::{Browser, ENTER, ESCAPE};

const READER: &str = "correct-horse-battery-staple";
/// Tokens in Base64 can have these signs.
const ADMIN: &str = "admin+token/of+the+test=";

const IS_ASKING: &str = "document.getElementById('token').open";

fn start_with_tokens(folder: &TempDir) -> Cluster {
    let [reader, admin] = [("reader", READER), ("admin", ADMIN)].map(|(name, token)| {
        let file = folder.path().join(name);
        std::fs::write(&file, token).unwrap();
        file.to_str().unwrap().to_owned()
    });
    Cluster::start(&["--reader-token-file", &reader, "--admin-token-file", &admin])
}

#[test]
#[ignore = "needs chromedriver"]
fn dialog_asks_again_after_escape_and_after_an_impossible_token() {
    let browser = Browser::open();
    let folder = TempDir::new().unwrap();
    let cluster = start_with_tokens(&folder);
    browser.visit(&cluster.url);
    browser.wait(IS_ASKING);
    for text in ["'…'", r"'a\0b'", "'x'.repeat(100000)"] {
        browser.press(&ESCAPE.repeat(2));
        browser.wait(&format!("{IS_ASKING} && !{}", is_visible("token-wrong")));
        browser.value(&format!(
            "void (document.getElementById('token-field').value = {text})"
        ));
        browser.press(ENTER);
        browser.wait(&is_visible("token-wrong"));
    }
    browser.press(&format!("{READER}{ENTER}"));
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");

    // A reader who decides against another token keeps the present one.
    browser.click("#other-token");
    browser.wait(IS_ASKING);
    browser.press(ESCAPE);
    browser.wait(&format!("!{IS_ASKING}"));
    browser.reload();
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");
}

#[test]
#[ignore = "needs chromedriver"]
fn open_tab_uses_the_token_of_a_link() {
    let browser = Browser::open();
    let folder = TempDir::new().unwrap();
    let cluster = start_with_tokens(&folder);
    browser.visit(&format!("{}/#token=…", cluster.url));
    browser.wait(&is_visible("token-wrong"));

    browser.visit(&format!("{}/#token={READER}", cluster.url));
    wait_for_text(&browser, "health", "^All 1,000 partitions served$");
    browser.wait(&format!("!{IS_ASKING} && location.hash === ''"));
    assert_eq!(browser.value(&is_visible("create")), false);

    browser.visit(&format!("{}/#range=1h&token={ADMIN}", cluster.url));
    browser.wait(&is_visible("create"));
    assert_eq!(browser.value("location.hash"), "#range=1h");
}
