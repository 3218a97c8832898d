//! A format has the colour of the dashboard on all pages and charts.

use std::fs;

use leasehold::Format;
use leasehold_test_util::colours::{declaration, light_rgb};
use serde_json::Value;

use crate::support::command::stdout_of;
use crate::support::folders::folder;

#[test]
fn page_of_compare_has_the_colours_of_the_dashboard() {
    let folder = folder();
    stdout_of(folder.path(), 0, "compare --leases 1 --html page.html");
    let page = fs::read_to_string(folder.path().join("page.html")).unwrap();
    for name in Format::COMPARED.map(Format::name) {
        assert!(page.contains(&declaration(name).unwrap()), "{name}");
        assert!(
            page.contains(&format!("\"{name}\"] {{ --fill: var(--{name}); }}")),
            "{name}"
        );
    }
}

#[test]
fn published_charts_have_the_colours_of_the_light_theme() {
    for file in ["docs/formats.svg", "docs/steps.svg"] {
        let svg = fs::read_to_string(file).unwrap();
        let lines: Vec<_> = svg.lines().collect();
        for name in Format::COMPARED.map(Format::name) {
            // The dot or the bar is drawn just before the element of its label.
            let label = lines.iter().position(|line| *line == name).unwrap();
            let colour = hex::encode_upper(light_rgb(name).unwrap());
            assert!(lines[label - 2].contains(&colour), "{name} in {file}");
        }
    }
}

#[test]
fn grafana_has_the_colours_of_the_dark_theme() {
    let grafana: Value = include_str!("../../docs/grafana.json").parse().unwrap();
    for title in [
        "Size of a batch by format",
        "Time to encode a batch by format",
        "Time to decode a batch by format",
    ] {
        let mut panels = grafana["panels"].as_array().unwrap().iter();
        assert_has_dark_colours(panels.find(|panel| panel["title"] == title).unwrap());
    }
}

fn assert_has_dark_colours(panel: &Value) {
    for (index, format) in Format::COMPARED.into_iter().enumerate() {
        let rule = &panel["fieldConfig"]["overrides"][index];
        assert_eq!(rule["matcher"]["options"], format.name());
        let colour = rule["properties"][0]["value"]["fixedColor"]
            .as_str()
            .unwrap();
        assert!(
            declaration(format.name())
                .unwrap()
                .ends_with(&format!(" {colour});")),
            "{format}"
        );
    }
}
