//! The schemas that a file of `milena apply` declares.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// By subject.
pub type DeclaredSchemas = BTreeMap<String, DeclaredSchema>;

#[derive(Debug, Default, PartialEq)]
pub struct DeclaredSchema {
    /// Such as `shop.toml:12`.
    pub origin: String,
    /// `None` if only the level is declared.
    pub file: Option<PathBuf>,
    pub format: Option<String>,
    pub references: Vec<DeclaredReference>,
    /// The directories with the imports of a `.proto` file.
    pub import_path: Vec<PathBuf>,
    /// In capitals.
    pub compatibility: Option<String>,
}

#[derive(Debug, PartialEq)]
pub struct DeclaredReference {
    pub name: String,
    pub subject: String,
    /// `None` for the declared file of the subject, or else its latest version.
    pub version: Option<i32>,
}

impl DeclaredSchema {
    /// Makes the relative paths start at `directory`.
    pub fn start_paths_at(&mut self, directory: &Path) {
        for path in self.file.iter_mut().chain(&mut self.import_path) {
            *path = directory.join(&path);
        }
    }
}
