//! The file with the S3 key, which an operator may replace while the broker runs.

use std::io::Read;

use milena_config::properties::Properties;

const SIZE_MAX: u64 = 64 << 10;
const PREFIX: &str = "rsm.config.storage.";

/// Has no `Debug`, so that no log shows it.
#[derive(PartialEq, Eq)]
pub(super) struct Key {
    pub(super) id: String,
    pub(super) secret: String,
    pub(super) token: Option<String>,
}

/// The error names no value.
pub(super) fn read(path: &str) -> Result<Key, String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(SIZE_MAX + 1).read_to_end(&mut bytes));
    let key = read.map_err(|error| error.to_string()).and_then(|_| parse(&bytes));
    key.map_err(|why| format!("the key file {path} cannot be used: {why}"))
}

fn parse(bytes: &[u8]) -> Result<Key, String> {
    if bytes.len() as u64 > SIZE_MAX {
        return Err(format!("it has more than {SIZE_MAX} bytes"));
    }
    let properties = Properties::parse(bytes).map_err(|_| "it is not a properties file")?;
    let value = |name: &str| {
        let text =
            properties.get(&format!("{PREFIX}{name}")).or_else(|| properties.get(name)).map(str::trim).filter(|text| !text.is_empty());
        match text {
            Some(text) if !text.bytes().all(|byte| byte.is_ascii_graphic()) => {
                Err(format!("{name} must be printable ASCII without spaces"))
            }
            text => Ok(text.map(str::to_owned)),
        }
    };
    let required = |name: &str| value(name)?.ok_or_else(|| format!("it lacks {name}"));
    Ok(Key { id: required("aws.access.key.id")?, secret: required("aws.secret.access.key")?, token: value("aws.session.token")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_read_as_editors_save_it_and_an_error_shows_no_value() {
        let plain = "aws.access.key.id=id\naws.secret.access.key=s3cret";
        let prefixed = plain.replace("aws.", "rsm.config.storage.aws.");
        for text in [plain.to_owned(), prefixed, format!("\u{feff}# keys\r\n{} \r\n", plain.replace('\n', "\r\n").replace('=', " = "))] {
            let key = parse(text.as_bytes()).unwrap_or_else(|why| panic!("{text:?}: {why}"));
            assert_eq!((key.id.as_str(), key.secret.as_str(), key.token), ("id", "s3cret", None));
        }
        for text in ["", "aws.access.key.id=s3cret", "aws.access.key.id=id\naws.secret.access.key=s3cret x", &"#".repeat(70_000)] {
            assert!(parse(text.as_bytes()).err().is_some_and(|why| !why.contains("s3cret")), "{text:.60}");
        }
    }
}
