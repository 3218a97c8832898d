//! The colours of the formats. The style sheet of the dashboard defines them for all pages and
//! charts.

use crate::golden::read_project_file;

/// The CSS declaration of a format's colour in both themes. `None` if the name is not that of a
/// format.
pub fn declaration(format: &str) -> Option<String> {
    let style = read_project_file("src/daemon/src/server/page/style.css");
    let start = format!("--{format}: light-dark(");
    let line = style
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with(&start))?;
    Some(line.to_owned())
}

/// Red, green and blue of a format on a light page. `None` if the name is not that of a format.
pub fn light_rgb(format: &str) -> Option<[u8; 3]> {
    let declaration = declaration(format)?;
    let (_, digits) = declaration.split_once('#').unwrap();
    Some(hex::decode(&digits[..6]).unwrap().try_into().unwrap())
}
