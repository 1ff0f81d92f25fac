//! Writes the latest version of each subject to a file, and the tables that declare those files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use milena_schema::client::{Method, RegistryClient, SubjectVersion};
use milena_schema::{Format, Reference};

use super::access::is_valid_name;
use super::export::{key, left_out, quoted};
use crate::connect::Settings;
use crate::context::Context;
use crate::failure::{Result, rejected};
use crate::files;
use crate::schemas::{Address, client, failure, subjects};

/// File systems allow 255 bytes.
const STEM_CHARS_MAX: usize = 200;

/// Returns the lines of the tables, whose paths start with `directory`. No file is replaced, because it may have comments.
pub(crate) async fn export(directory: &Path, address: &Address, settings: &Settings, context: &mut Context) -> Result<Vec<String>> {
    let client = client(address, settings, context).await?;
    let mut lines = vec![String::new(), "# The latest version of each subject that the caller may describe.".to_owned()];
    let latest = latest_versions(&client, &mut lines)?;
    let mut names = BTreeSet::new();
    let mut missing: Vec<(PathBuf, &str)> = Vec::new();
    for (subject, SubjectVersion { definition, .. }) in &latest {
        let path = directory.join(unused_name(subject, definition.format, &mut names));
        match std::fs::read(&path) {
            Ok(bytes) if bytes == definition.text.as_bytes() => {}
            Ok(_) => return rejected(format!("{} exists with another text; export the schemas to a new directory", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => missing.push((path.clone(), &definition.text)),
            Err(error) => return Err(files::invalid(&path, error)),
        }
        lines.extend([String::new(), format!("[schemas.{}]", key(subject)), format!("file = {}", quoted(&path.to_string_lossy()))]);
        lines.push(format!("format = {}", quoted(&definition.format.name().to_lowercase())));
        lines.extend(subjects::own_config(&client, subject)?.level().map(|level| format!("compatibility = {}", quoted(level.name()))));
        if !definition.references.is_empty() {
            lines.push("references = [".to_owned());
            lines.extend(definition.references.iter().map(|reference| reference_line(subject, reference, &latest)));
            lines.push("]".to_owned());
        }
        if definition.metadata.is_some() || definition.rule_set.is_some() {
            lines.push("# Its metadata and rules stay in the registry, and a new version inherits them.".to_owned());
        }
    }
    std::fs::create_dir_all(directory).map_err(|error| files::invalid(directory, error))?;
    for (path, text) in missing {
        std::fs::write(&path, text).map_err(|error| files::invalid(&path, error))?;
    }
    Ok(lines)
}

/// By subject. Adds a comment to `lines` for each subject that is left out.
fn latest_versions(client: &RegistryClient, lines: &mut Vec<String>) -> Result<BTreeMap<String, SubjectVersion>> {
    let listed = client.request(Method::GET, &["subjects"], &[], None).map_err(failure)?;
    let mut latest = BTreeMap::new();
    for subject in listed.as_array().into_iter().flatten().filter_map(|subject| subject.as_str()) {
        if is_valid_name(subject) && subjects::own_config(client, subject)?.alias().is_none() {
            latest.insert(subject.to_owned(), client.version(subject, None).map_err(failure)?);
        } else {
            lines.push(left_out(format_args!("the subject {subject}")));
        }
    }
    Ok(latest)
}

/// A reference to the latest version gets no number, so that it follows the exported file.
fn reference_line(referrer: &str, reference: &Reference, latest: &BTreeMap<String, SubjectVersion>) -> String {
    let target = latest.get(&subjects::qualified(referrer, &reference.subject));
    let is_latest = target.is_some_and(|target| target.version == reference.version);
    let version = if is_latest { String::new() } else { format!(", version = {}", reference.version) };
    format!("    {{ name = {}, subject = {}{version} }},", quoted(&reference.name), quoted(&reference.subject))
}

/// `used` has the names so far in lower case, because some file systems ignore case.
fn unused_name(subject: &str, format: Format, used: &mut BTreeSet<String>) -> String {
    let extension = match format {
        Format::Avro => ".avsc",
        Format::Protobuf => ".proto",
        Format::Json => ".json",
    };
    let plain = |character: char| if character.is_ascii_alphanumeric() || ".-".contains(character) { character } else { '_' };
    let stem: String = subject.trim_end_matches(extension).trim_start_matches('.').chars().map(plain).take(STEM_CHARS_MAX).collect();
    let mut names =
        (1..=used.len() + 1).map(|nth| if nth == 1 { format!("{stem}{extension}") } else { format!("{stem}-{nth}{extension}") });
    names.find(|name| used.insert(name.to_lowercase())).expect("there are more names than used ones")
}
