//! Checks that each command and each route has a case.

use std::fs;
use std::path::Path;

use crate::cases::{Case, DIMENSIONS, Dimension};
use crate::program::{Program, Server};

/// Panics if a command in `--help`, or a route in the `/openapi.json` of a driver or a node, has no
/// case. `run` has the same routes as a driver.
pub fn check(program: &Path) {
    let program = Program::new(program);
    let cases: Vec<Case> = DIMENSIONS.iter().flat_map(Dimension::cases).collect();
    check_commands(&program, "", &cases);
    check_commands(&program, "nodes ", &cases);

    program.run("init --tables 1");
    let driver = program.start("driver");
    let node = program.start(&format!("node --name node1 --driver {}", driver.url));
    check_routes(&driver, false, &cases);
    check_routes(&node, true, &cases);
}

/// Checks the subcommands of `parent`, which is empty or ends with a space.
fn check_commands(program: &Program, parent: &str, cases: &[Case]) {
    program.save(&format!("{parent}--help"), "help");
    let help = fs::read_to_string(program.file("help")).unwrap();
    let (_, usage) = help.split_once("Usage:").unwrap();
    let (list, _) = usage.split_once("Options:").unwrap();
    // A command is indented by two spaces, and the rest of a wrapped description by more.
    let names: Vec<&str> = list
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !matches!(*name, "" | "help"))
        .collect();
    assert!(!names.is_empty(), "`{parent}--help` lists no commands");
    for name in names {
        let command = format!("{parent}{name} ");
        let is_case = |case: &Case| format!("{} ", case.text).starts_with(&command);
        assert!(cases.iter().any(is_case), "`{parent}{name}` has no case");
    }
}

fn check_routes(server: &Server, is_node: bool, cases: &[Case]) {
    let document = server.get("/openapi.json").unwrap();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            let has_case = cases.iter().filter_map(Case::request).any(|request| {
                request.is_for_node == is_node
                    && request.method.eq_ignore_ascii_case(method)
                    && request.path.split('?').next() == Some(path)
            });
            assert!(has_case, "`{method} {path}` has no case");
        }
    }
}
