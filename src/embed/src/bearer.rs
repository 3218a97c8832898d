//! [`BearerTokens`]: the tokens that a process sends or accepts in `Authorization: Bearer TOKEN`.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;

use leasehold_exchange::message::{NAME_RULES, is_name};
use rand::TryRng;
use rand::rngs::SysRng;
use tracing::warn;

use crate::reload::{CredentialsError, Reloaded};

/// Minimum number of characters of a token. Shorter tokens could be guessed.
const MIN_TOKEN_LENGTH: usize = 16;

/// The tokens of a file, or one fixed token. A client sends the first one. A server accepts all.
#[derive(Clone, Debug)]
pub struct BearerTokens(Reloaded<Arc<[BearerToken]>>);

/// One token of a token file. Its `Debug` output hides the secret.
#[derive(Clone)]
pub struct BearerToken {
    /// The token itself.
    pub secret: String,
    /// The name that follows the token on its line, if any. A named token with the role `node` can
    /// join only as the node with this name.
    pub name: Option<String>,
    /// The number of the token's line in the file, from 1.
    line: usize,
}

impl BearerToken {
    /// What the log shows in place of the secret.
    pub fn label(&self) -> String {
        self.name
            .clone()
            .unwrap_or_else(|| format!("of line {}", self.line))
    }
}

impl fmt::Debug for BearerToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label())
    }
}

impl BearerTokens {
    /// Reads a file with lines of `TOKEN` or `TOKEN NAME`. Lines that begin with `#` are comments.
    ///
    /// Changes of the file take effect within about a second. From then on, only the tokens on its
    /// valid lines count, so there are none if the file is empty, deleted or unreadable.
    ///
    /// # Errors
    /// If the file can't be read, has no token, or has one of fewer than 16 characters.
    pub fn load(file: impl AsRef<Path>) -> Result<Self, CredentialsError> {
        let file = file.as_ref().to_owned();
        let paths = vec![file.clone()];
        let parse = move |contents: &[Vec<u8>]| {
            parse(&text_of(contents)).map_err(|reason| CredentialsError::new(&file, reason))
        };
        // A typing error in one line must not disconnect the nodes of all other lines.
        let keep_valid_lines = |error, contents: &[Vec<u8>], _| {
            let tokens: Arc<[_]> = parse_lines(&text_of(contents)).flatten().collect();
            warn!(
                valid_tokens = tokens.len(),
                "a token file is not valid, so repair it before the next start: {error}"
            );
            tokens
        };
        Reloaded::load(paths, parse, keep_valid_lines, |_| ()).map(Self)
    }

    /// One token that never changes.
    pub fn fixed(token: &str) -> Self {
        let secret = token.to_owned();
        Self(Reloaded::fixed(Arc::new([BearerToken {
            secret,
            name: None,
            line: 1,
        }])))
    }

    #[doc(hidden)]
    pub fn current(&self) -> Arc<[BearerToken]> {
        self.0.get()
    }
}

/// Draws a new token of 256 bits from the system's random generator.
///
/// # Errors
/// If the system has no such generator.
pub fn random_token() -> io::Result<String> {
    let part = || SysRng.try_next_u64().map(|bits| format!("{bits:016x}"));
    let token: Result<_, _> = std::iter::repeat_with(part).take(4).collect();
    token.map_err(|error| io::Error::other(error.to_string()))
}

fn text_of(contents: &[Vec<u8>]) -> String {
    String::from_utf8_lossy(&contents.concat()).into_owned()
}

/// The token or the error of each line that is neither empty nor a comment.
fn parse_lines(text: &str) -> impl Iterator<Item = Result<BearerToken, String>> {
    let lines = text.lines().map(str::trim).zip(1..);
    lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        .map(|(line, number)| parse_line(line, number))
}

fn parse_line(line: &str, number: usize) -> Result<BearerToken, String> {
    let (secret, name) = match line.split_once(char::is_whitespace) {
        Some((secret, name)) => (secret, Some(name.trim().to_owned())),
        None => (line, None),
    };
    if secret.len() < MIN_TOKEN_LENGTH || !secret.chars().all(|c| c.is_ascii_graphic()) {
        return Err(format!(
            "line {number} does not begin with a token: expected at least {MIN_TOKEN_LENGTH} letters, digits or \
             punctuation characters without spaces"
        ));
    }
    if !name.as_deref().is_none_or(is_name) {
        return Err(format!("line {number}, after the token: {NAME_RULES}"));
    }
    Ok(BearerToken {
        secret: secret.to_owned(),
        name,
        line: number,
    })
}

fn parse(text: &str) -> Result<Arc<[BearerToken]>, String> {
    let tokens: Vec<_> = parse_lines(text).collect::<Result<_, _>>()?;
    if tokens.is_empty() {
        Err("it does not contain a token: `openssl rand -hex 32` creates one".to_owned())
    } else {
        Ok(tokens.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_have_names_and_are_never_shown() {
        let tokens =
            parse("#0123456789abcdef\n\n aaaaaaaaaaaaaaaa \r\nbbbbbbbbbbbbbbbb  Ada L").unwrap();
        assert_eq!(format!("{tokens:?}"), "[of line 3, Ada L]");
        assert_eq!(tokens[1].secret, "b".repeat(16));
        let error = parse("aaaaaaaaaaaaaaaa\nxyzzy").unwrap_err();
        assert!(error.starts_with("line 2") && !error.contains("xyzzy"));
        assert!(parse("\n").is_err());
        let error = parse("aaaaaaaaaaaaaaaa a\u{202e}b").unwrap_err();
        assert!(error.ends_with(NAME_RULES), "{error}");
    }
}
