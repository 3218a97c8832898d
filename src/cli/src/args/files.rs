//! [`NamedFiles`]: the files that a command uses, which its outputs must not replace.
//!
//! A command that writes a file passes these paths to `output::file::check`, so that even `--force`
//! can't overwrite one of its own inputs.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use leasehold_daemon::recovery::{Instance, store_path};

/// The paths in the arguments of a command, including those from the environment and from a
/// settings file.
#[derive(Clone, Debug, Default)]
pub(crate) struct NamedFiles(Vec<NamedFile>);

#[derive(Clone, Debug)]
struct NamedFile {
    /// The id of the argument, which is the name of its field.
    argument: String,
    path: PathBuf,
}

impl NamedFiles {
    /// Collects every argument of the type `PathBuf`, so a new flag needs no entry here. `scenario`
    /// is the file of the scenario, unless that is built in.
    pub(crate) fn new(matches: &ArgMatches, scenario: Option<&Path>) -> Self {
        let mut files = Self::default();
        files.add("scenario", scenario);
        for argument in matches.ids().map(clap::Id::as_str) {
            if let Ok(Some(paths)) = matches.try_get_many::<PathBuf>(argument) {
                files.add(argument, paths);
            }
        }
        // The value of this flag can be a report of `store-bench`.
        if let Ok(Some(values)) = matches.try_get_raw("store-latency") {
            files.add("store-latency", values);
        }
        if let Ok(Some(data)) = matches.try_get_one::<PathBuf>("data") {
            files.add_data_directory(data);
        }
        // `compare DIR` means `compare --data DIR`.
        if let Ok(Some(file)) = matches.try_get_one::<PathBuf>("file")
            && file.is_dir()
        {
            files.add_data_directory(file);
        }
        files.add("stdin", ["/dev/stdin"]);
        files
    }

    /// Adds the files that a data directory uses, but that can be outside it.
    fn add_data_directory(&mut self, data: &Path) {
        self.add("data", [store_path(data).join("db")]);
        let Some(instance) = Instance::read(data) else {
            return;
        };
        self.add("data", instance.token_file);
        if let Some(tls) = instance.tls {
            self.add("data", [tls.trusted_ca]);
            if let Some((certificate, key)) = tls.identity {
                self.add("data", [certificate, key]);
            }
        }
    }

    fn add(&mut self, argument: &str, paths: impl IntoIterator<Item: Into<PathBuf>>) {
        self.0.extend(paths.into_iter().map(|path| NamedFile {
            argument: argument.to_owned(),
            path: path.into(),
        }));
    }

    /// The paths of all arguments except `arguments`, which are given by their clap ids. A command
    /// leaves out its output argument to get the files that the output must not replace.
    pub(crate) fn except(&self, arguments: &[&str]) -> Vec<&Path> {
        self.0
            .iter()
            .filter(|file| !arguments.contains(&file.argument.as_str()))
            .map(|file| file.path.as_path())
            .collect()
    }
}
