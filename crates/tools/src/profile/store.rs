//! The files of saved profiles, which only their owner can read.
//!
//! ```text
//! $XDG_CONFIG_HOME/milena/profiles/NAME.properties    client options, as for --command-config
//! $XDG_CONFIG_HOME/milena/profiles/current            the name of the profile in use
//! ```

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use milena_config::encoding::Comments;

use super::{Options, SERVERS, address};
use crate::context::Context;
use crate::failure::{Failure, Result, rejected, usage};
use crate::files;

const SUFFIX: &str = ".properties";
const CURRENT: &str = "current";
const MAX_NAME_BYTES: usize = 100;

pub(crate) struct Store(PathBuf);

impl Store {
    pub(crate) fn locate() -> Result<Self> {
        let directory = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
        let base = base.ok_or_else(|| Failure::Setup("profiles need HOME or XDG_CONFIG_HOME to be an absolute path".to_owned()))?;
        Ok(Self(base.join("milena/profiles")))
    }

    pub(crate) fn path(&self, name: &str) -> Result<PathBuf> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !name.bytes().all(is_legal) || !name.starts_with(char::is_alphanumeric) || name.len() > MAX_NAME_BYTES {
            return usage(format!("{name:?} is not a profile name; use up to {MAX_NAME_BYTES} letters, digits and . _ -"));
        }
        Ok(self.0.join(format!("{name}{SUFFIX}")))
    }

    pub(crate) fn existing_path(&self, name: &str) -> Result<PathBuf> {
        let path = self.path(name)?;
        match (path.try_exists().map_err(|error| files::invalid(&path, error))?, self.names()?.as_slice()) {
            (true, _) => Ok(path),
            (false, []) => rejected(format!("profile '{name}' does not exist; create it with 'milena profile create {name} -b HOST:PORT'")),
            (false, names) => rejected(format!("profile '{name}' does not exist; the profiles are {}", names.join(", "))),
        }
    }

    pub(crate) fn names(&self) -> Result<Vec<String>> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| files::invalid(&self.0, error))?,
        };
        let name = |entry: fs::DirEntry| Some(entry.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned());
        let mut names: Vec<String> = entries.flatten().filter_map(name).filter(|name| self.path(name).is_ok()).collect();
        names.sort();
        Ok(names)
    }

    pub(crate) fn read(&self, context: &mut Context, name: &str) -> Result<Options> {
        let path = self.existing_path(name)?;
        if fs::metadata(&path).is_ok_and(|metadata| metadata.permissions().mode() & 0o077 != 0) {
            context.warn(format!("other users have access to {0}; run 'chmod 600 {0}'", path.display()));
        }
        let options = files::properties(context, &path)?;
        // Without an address, its credentials would go to the default one.
        match address(&options) {
            Some(address) if !address.is_empty() => Ok(options),
            _ => Err(files::invalid(&path, format!("{SERVERS} is missing"))),
        }
    }

    pub(crate) fn write(&self, name: &str, options: &Options) -> Result<()> {
        let lines = options.iter().map(|(name, value)| format!("{}={}\n", escape(name, "=: #!"), escape(value, "")));
        self.replace(&self.path(name)?, &lines.collect::<String>())
    }

    pub(crate) fn delete(&self, name: &str) -> Result<()> {
        let path = self.existing_path(name)?;
        if self.current()?.as_deref() == Some(name) {
            self.select(None)?;
        }
        fs::remove_file(&path).map_err(|error| files::invalid(&path, error))
    }

    /// `None` also if the directory is not accessible, as for a service that runs with another user's `HOME`.
    pub(crate) fn current(&self) -> Result<Option<String>> {
        let path = self.0.join(CURRENT);
        let text = path.exists().then(|| files::text_with_comments(&path, Comments::Hash)).transpose()?;
        Ok(text.map(|text| text.trim().to_owned()).filter(|name| !name.is_empty()))
    }

    pub(crate) fn select(&self, name: Option<&str>) -> Result<()> {
        self.replace(&self.0.join(CURRENT), &format!("{}\n", name.unwrap_or_default()))
    }

    /// Writes through a temporary file, so that a failure keeps the previous contents.
    fn replace(&self, path: &Path, text: &str) -> Result<()> {
        let temporary = self.0.join(format!(".{:016x}.tmp", fastrand::u64(..)));
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, path)
        };
        write().map_err(|error| {
            let _ = fs::remove_file(&temporary);
            Failure::Rejected(format!("cannot write {}: {error}", path.display()))
        })
    }
}

/// Escapes `text` for a properties file, and in addition the characters in `special`. The result is ASCII.
fn escape(text: &str, special: &str) -> String {
    let escape = |(index, unit): (usize, u16)| match char::from_u32(unit.into()) {
        Some(it) if it == '\\' || special.contains(it) || index == 0 && it == ' ' => format!("\\{it}"),
        Some(it @ ' '..='~') => it.to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().enumerate().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn escaped_options_read_back(name in "[a-z.#=]{1,5}", value in "[a \\\\\n\r=:#\"é😀]{0,9}x") {
            let line = format!("{}={}\n", escape(&name, "=: #!"), escape(&value, ""));
            let read = milena_config::sources::parse_file(line.as_bytes(), &mut Vec::new()).unwrap();
            prop_assert_eq!(read.get(&name), Some(value.as_str()));
        }
    }
}
