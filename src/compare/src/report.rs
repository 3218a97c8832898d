//! The entry point for users of the library: [`measure`] compares their own codecs with leasehold's
//! formats, and returns a [`Report`].

use std::fmt;

use crate::codec::{Codec, CodecError, CodecErrorKind, CodecTimes};
use crate::formats::compared_codecs;
use crate::overview::Overview;
use crate::subject::Subject;
use crate::timing::Measurement;

const DEBUG_WARNING: &str = "this is a debug build, so the times mean little. The sizes are exact.\n\
    Build with --release to turn on optimisation.";

/// Measures your codecs and leasehold's formats in the same rounds.
///
/// This takes about three seconds, or longer if five rounds need more time. Call it on the main
/// thread, where glibc reuses large buffers, so that page faults don't distort the times. If they
/// do, the report has a warning.
///
/// # Errors
/// If one of your codecs fails, does not return the same leases, or has a name that is taken. If
/// one of leasehold's formats can't store the batch, the report says so instead.
pub fn measure(subject: &Subject, codecs: Vec<Codec<'_>>) -> Result<Report, CodecError> {
    let mut all = compared_codecs(subject.batch());
    let built_in = all.len();
    for codec in codecs {
        if all.iter().any(|other| other.name == codec.name) {
            return Err(CodecError {
                codec: codec.name,
                kind: CodecErrorKind::DuplicateName,
            });
        }
        all.push(codec);
    }
    let times = CodecTimes::measure_foreign(subject.batch(), all);
    for codec in times.results.iter().skip(built_in) {
        if let Err(kind) = &codec.result {
            return Err(CodecError {
                codec: codec.name.clone(),
                kind: kind.clone(),
            });
        }
    }
    let mut warnings: Vec<_> = subject.warnings().collect();
    warnings.extend(times.rounds.busy_warning());
    warnings.extend(times.rounds.page_fault_warning().map(str::to_owned));
    if cfg!(debug_assertions) {
        warnings.push(DEBUG_WARNING.to_owned());
    }
    Ok(Report {
        overview: Overview::new(subject, times),
        gaps: subject.gaps_text(),
        warnings,
    })
}

/// The results of [`measure`]. Print it with `{}` to get the table of `leasehold compare`, followed
/// by any warnings.
#[derive(Clone, Debug)]
pub struct Report {
    overview: Overview,
    gaps: String,
    warnings: Vec<String>,
}

impl Report {
    /// The figures of one of your codecs, or of a format such as `compact+zstd`. `None` if the name
    /// is unknown, or if that format can't store the batch.
    pub fn get(&self, name: &str) -> Option<&Measurement> {
        self.overview.times.get(name)
    }

    /// The names and the figures of all measured codecs, in the order of the table.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Measurement)> {
        let results = self.overview.times.results.iter();
        results.filter_map(|codec| Some((codec.name.as_str(), codec.result.as_ref().ok()?)))
    }

    /// The number of rounds. Each round gives one sample of each time.
    pub fn rounds(&self) -> usize {
        self.overview.times.rounds.count
    }

    /// The reasons to distrust the figures, such as a busy machine, page faults or a debug build.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.overview.text(), self.gaps)?;
        for warning in &self.warnings {
            writeln!(f, "warning: {warning}")?;
        }
        Ok(())
    }
}
