//! The table of what is timed.
//!
//! A case is either the arguments of a command, or a request: a method, a path as in
//! `/openapi.json`, and perhaps a body. `{n}` stands for the size, and [`crate::fixture`] fills in
//! the other placeholders. `out` is a file or directory that does not exist yet.

/// What must exist or run before a case is timed.
#[derive(Clone, Copy, PartialEq)]
pub enum Setup {
    Nothing,
    /// `keys.txt`, with `{n}` different keys.
    Keys,
    /// `restarts.toml`, a scenario of six hours with `{n}` restarts of nodes.
    Scenario,
    /// Three listings of `{n}` leases, `0.csv` to `2.csv`.
    Listings,
    /// The directory `data` after a simulation, and its `backup`, `batch`, `leases.json` and
    /// `sizes.json`.
    Stored,
    /// `run`, which continues the simulation in `data` in real time.
    Simulation,
    /// `run` with simulated clients, once it has the key statistics of a whole window.
    Clients,
    /// A driver that has no cluster yet.
    EmptyDriver,
    /// A driver and its node processes, once they serve all leases.
    Processes,
    /// A driver and its node processes, once they have the key statistics of `{n}` requests. These
    /// are in `requests.csv`, and a hundredth of them is in `requests.json`.
    Replayed,
}

/// One way in which the input grows, and the cases that are timed while it does.
pub struct Dimension {
    pub name: &'static str,
    pub usual_size: u32,
    pub test_size: u32,
    /// The flags that give the cluster of a setup its size.
    pub cluster: &'static str,
    /// The cases run in this order, so changes come last in their group.
    groups: &'static [(Setup, &'static [&'static str])],
}

impl Dimension {
    pub fn cases(&self) -> impl Iterator<Item = Case> {
        let groups = self.groups.iter();
        groups.flat_map(|&(setup, texts)| texts.iter().map(move |&text| Case { setup, text }))
    }
}

pub struct Case {
    pub setup: Setup,
    pub text: &'static str,
}

pub struct Request {
    /// Whether the request goes to a node process, and not to `run` or a driver.
    pub is_for_node: bool,
    pub method: &'static str,
    pub path: &'static str,
    /// JSON, or `@` and the name of a file.
    pub body: &'static str,
}

impl Case {
    /// Returns the request, or `None` if the case is a command.
    pub fn request(&self) -> Option<Request> {
        let for_node = self.text.strip_prefix("node: ");
        let mut words = for_node.unwrap_or(self.text).splitn(3, ' ');
        Some(Request {
            is_for_node: for_node.is_some(),
            method: words.next()?,
            path: words.next().filter(|word| word.starts_with('/'))?,
            body: words.next().unwrap_or(""),
        })
    }

    /// Whether the case changes a running cluster, so that a second round would do other work.
    pub fn is_change(&self) -> bool {
        match self.request() {
            Some(request) => request.method != "GET" && !request.is_for_node,
            None => self.text.contains("--no-wait") || self.text.starts_with("node "),
        }
    }

    /// The name of the case in the results.
    pub fn label(&self) -> String {
        let end = self.text.find(" {\"").unwrap_or(self.text.len());
        self.text[..end]
            .replace("{n}", "N")
            .replace("{tables}", "N/25")
    }
}

pub const DIMENSIONS: &[Dimension] = &[
    Dimension {
        name: "leases",
        usual_size: 25_000,
        test_size: 100,
        cluster: "--tables {tables}",
        groups: &[
            (
                Setup::Nothing,
                &[
                    "run --leases {n} --for 20s --speed max --data out",
                    "compare --leases {n} --rounds 5",
                    "compare --leases {n} --all --rounds 5",
                    "compare --leases {n} --age 30d --html out --rounds 5",
                    "compare --exchange --leases {n} --rounds 5",
                    "check steady --tables {tables} --for 1m",
                    "store-bench --store sled --leases {n} --time 1ms",
                    "init --tables {tables} --data out",
                ],
            ),
            (
                Setup::Listings,
                &[
                    "compare 0.csv --rounds 5",
                    "import 0.csv --data out",
                    "import 0.csv 1.csv 2.csv --every 1m --data out",
                ],
            ),
            (
                Setup::Stored,
                &[
                    "sizes --data data",
                    "sizes --data data --by table",
                    "leases --data data",
                    "leases --data data table/1/0",
                    "outages --data data",
                    "verify --data data",
                    "backup --data data out",
                    "restore backup --data out",
                    "import leases.json --data out",
                    "inspect batch",
                    "decode batch",
                    "encode leases.json --format compact",
                ],
            ),
            (
                Setup::Simulation,
                &[
                    "GET /",
                    "GET /page/{file}",
                    "GET /openapi.json",
                    "GET /healthz",
                    "GET /livez",
                    "GET /readyz",
                    "GET /metrics",
                    "GET /v1/status",
                    "GET /v1/scenario",
                    "GET /v1/nodes",
                    "GET /v1/formats",
                    "GET /v1/events",
                    "GET /v1/backup",
                    "GET /v1/sizes",
                    "GET /v1/sizes/tables",
                    "GET /v1/sizes/tables?table=table/1",
                    "GET /v1/batches/{revision}",
                    "GET /v1/tables",
                    "GET /v1/leases",
                    "GET /v1/leases/{kind}/{object}/{partition}",
                    "GET /v1/primary/{kind}/{object}/{partition}",
                    "GET /v1/route/{kind}/{object}/{partition}",
                    "leases --url {url} table/1/0",
                    "POST /v1/leases/{kind}/{object}/{partition}/stop {}",
                    r#"POST /v1/tables {"count":1}"#,
                    "DELETE /v1/tables/{id}",
                    "POST /v1/snapshot",
                    r#"PATCH /v1/store {"format":"columnar"}"#,
                    r#"POST /v1/operations {"do":"resign"}"#,
                    "POST /v1/nodes/{node}/drain",
                    "POST /v1/nodes/{node}/resume",
                    "PUT /v1/nodes/{node}",
                    "DELETE /v1/nodes/{node}",
                ],
            ),
            (Setup::Clients, LOAD),
            (
                Setup::EmptyDriver,
                &[r#"POST /v1/init {"settings":{"tables":{tables}}}"#],
            ),
            (
                Setup::Processes,
                &[
                    "driver --for 1ms --data spare",
                    "GET /v1/peers",
                    "GET /v1/exchange/connect",
                    "node: GET /openapi.json",
                    "node: GET /healthz",
                    "node: GET /livez",
                    "node: GET /readyz",
                    "node: GET /metrics",
                    "node: GET /v1/events",
                    "node: GET /v1/leases",
                    "node: GET /v1/leases/{kind}/{object}/{partition}",
                    "node: GET /v1/route/{kind}/{object}/{partition}",
                    "node --name extra --driver {url}",
                ],
            ),
        ],
    },
    // `plan` simulates many failures, so it starts with fewer leases than the other commands.
    Dimension {
        name: "leases",
        usual_size: 5_000,
        test_size: 100,
        cluster: "",
        groups: &[(Setup::Nothing, &["plan --leases {n}"])],
    },
    Dimension {
        name: "nodes",
        usual_size: 10,
        test_size: 4,
        cluster: "--tables 200 --nodes {n}",
        groups: &[
            (
                Setup::Nothing,
                &[
                    "run --tables 200 --nodes {n} --for 1m --speed max --data out",
                    "compare --nodes {n} --rounds 5",
                    "check steady --tables 200 --nodes {n} --for 1m",
                    "plan --tables 40 --nodes {n}",
                ],
            ),
            (Setup::Stored, &["verify --data data", "leases --data data"]),
            (
                Setup::Simulation,
                &[
                    "GET /metrics",
                    "GET /v1/status",
                    "GET /v1/nodes",
                    "GET /v1/timeline",
                    "nodes --url {url}",
                    "nodes drain node2 --no-wait --url {url}",
                    "nodes resume node2 --no-wait --url {url}",
                    "nodes add extra --no-wait --url {url}",
                    "nodes remove node3 --no-wait --url {url}",
                ],
            ),
            (Setup::Clients, LOAD),
        ],
    },
    Dimension {
        name: "hours of history",
        usual_size: 2,
        test_size: 1,
        cluster: "--tables 4 --format columnar --retain 1d --for {n}h",
        groups: &[
            (
                Setup::Nothing,
                &[
                    "run --tables 4 --for {n}h --speed max --data out",
                    "check steady --tables 4 --for {n}h",
                ],
            ),
            (
                Setup::Stored,
                &[
                    "sizes --data data",
                    "sizes --data data --last 10",
                    "sizes --data data --largest 5",
                    "sizes --data data --by 1m --csv",
                    "sizes --data data --html out",
                    "sizes --data data --baseline sizes.json",
                    "leases --data data",
                    "leases --data data --at 30m",
                    "inspect --data data",
                    "decode --data data",
                    "verify --data data",
                    "backup --data data out",
                    "restore backup --data out",
                    "run --for 1s --speed max --data data",
                ],
            ),
            (
                Setup::Simulation,
                &[
                    "GET /v1/sizes",
                    "GET /v1/batches?last=10",
                    "GET /v1/renewals",
                    "GET /v1/time-range?since=1h",
                    "GET /v1/backup",
                ],
            ),
        ],
    },
    Dimension {
        name: "outages",
        usual_size: 100,
        test_size: 3,
        cluster: "restarts.toml",
        groups: &[
            (
                Setup::Stored,
                &[
                    "outages --data data",
                    "outages --data data --explain 1",
                    "verify --data data",
                ],
            ),
            (
                Setup::Simulation,
                &[
                    "GET /v1/status",
                    "GET /v1/outages",
                    "GET /v1/outages/{number}",
                ],
            ),
        ],
    },
    Dimension {
        name: "operations",
        usual_size: 100,
        test_size: 3,
        cluster: "",
        groups: &[(
            Setup::Scenario,
            &[
                "check restarts.toml",
                "run restarts.toml --speed max --data out",
            ],
        )],
    },
    Dimension {
        name: "seeds",
        usual_size: 3,
        test_size: 1,
        cluster: "",
        groups: &[(Setup::Nothing, &["check --seeds {n} --jobs 1"])],
    },
    Dimension {
        name: "keys",
        usual_size: 100_000,
        test_size: 1_000,
        cluster: "--tables 40",
        groups: &[
            (Setup::Keys, &["hot --file keys.txt"]),
            (
                Setup::Replayed,
                &[
                    "node: GET /v1/key-statistics",
                    "node: GET /v1/key-statistics/{window}",
                    "node: POST /v1/requests @requests.json",
                    "replay requests.csv --url {url}",
                ],
            ),
        ],
    },
    // These cases have no input that could grow, so their ratios show the noise of the
    // measurement.
    Dimension {
        name: "(no input)",
        usual_size: 1,
        test_size: 1,
        cluster: "",
        groups: &[(
            Setup::Nothing,
            &[
                "scenarios",
                "completions bash",
                "man",
                "compare --sketches --rounds 5",
            ],
        )],
    },
];

/// The cases that read the load of a cluster.
const LOAD: &[&str] = &[
    "hot --url {url}",
    "GET /v1/hot",
    "GET /v1/hot/{kind}/{object}",
    "GET /v1/nodes/{node}/key-statistics",
    "GET /v1/nodes/{node}/key-statistics/{window}",
];
