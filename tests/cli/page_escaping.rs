//! The name of a file or a node can contain HTML, which a page of `--html` must show as text. The
//! page of `plan` has no such names.

use std::fs;

use crate::support::command::stdout_of;
use crate::support::folders::folder;

const NAME: &str = r#"<script>alert(1)</script>"'&"#;
const ESCAPED: &str = "&lt;script&gt;alert(1)&lt;/script&gt;&quot;'&amp;";

#[test]
fn names_stay_text_on_each_page() {
    let folder = folder();
    let files = folder.path().join(NAME);
    fs::create_dir_all(&files).unwrap();
    let scenario = format!(
        "tables = 1\nduration = '20s'\nnode_names = ['''{NAME}''']\n\
         operation = [{{ at = '10s', do = 'crash-node' }}]"
    );
    fs::write(files.join("my.toml"), scenario).unwrap();
    fs::write(files.join("leases.csv"), "1,0,a,2026-03-20,").unwrap();
    let run = format!("run {NAME}/my.toml --data {NAME}/d --speed max --listen 127.0.0.1:0");
    stdout_of(&folder, 0, &run);

    let page_of = |command: String| {
        stdout_of(&folder, 0, &format!("{command} --html page.html --force"));
        let page = fs::read_to_string(folder.path().join("page.html")).unwrap();
        for tag in ["<script>alert", "(1)</script>"] {
            assert!(!page.contains(tag), "{command}");
        }
        page
    };
    let check = page_of(format!("check {NAME}/my.toml"));
    assert!(check.contains(&format!("<h1>{ESCAPED}/my.toml")));
    assert!(check.contains(r#""\u003cscript>alert(1)\u003c/script>\"'&""#));
    let sizes = page_of(format!("sizes --data {NAME}/d"));
    assert!(sizes.contains(&format!("because {ESCAPED} was down")));
    let baseline = page_of(format!("sizes --data {NAME}/d --baseline {NAME}/d"));
    assert!(baseline.contains(&format!("against {ESCAPED}/d</h1>")));
    let compare = page_of(format!("compare {NAME}/leases.csv --rounds 5"));
    assert!(compare.contains(&format!("{ESCAPED}/leases.csv")));
}
