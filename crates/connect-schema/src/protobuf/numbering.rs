//! The field numbers that the versions of a subject have used. Consumers with generated classes read by number, so a field keeps its
//! number, and the number of a dropped field never goes to another.

use std::collections::{BTreeMap, HashMap};

use milena_schema::Format;
use milena_schema::client::RegistryClient;
use prost_reflect::MessageDescriptor;

/// Protobuf keeps these numbers for itself.
const FORBIDDEN: std::ops::Range<u32> = 19_000..20_000;

/// By the full name of the message.
#[derive(Default)]
pub(crate) struct Numbering(HashMap<String, Used>);

#[derive(Default, Clone)]
pub(super) struct Used {
    /// `None` if a newer version gives the field another number.
    names: BTreeMap<u32, Option<String>>,
    reserved: Vec<std::ops::Range<u32>>,
}

impl Numbering {
    /// Empty if the subject does not exist.
    pub(crate) fn of_subject(client: &RegistryClient, subject: &str) -> milena_schema::Result<Self> {
        let mut numbering = Self::default();
        // Where versions disagree, the newest decides.
        for version in client.versions(subject)?.into_iter().rev() {
            let definition = client.version(subject, Some(version))?.definition;
            if definition.format == Format::Protobuf {
                client.parse(&definition)?.as_message(&[]).iter().for_each(|message| numbering.add(message));
            }
        }
        Ok(numbering)
    }

    fn add(&mut self, message: &MessageDescriptor) {
        let used = self.0.entry(message.full_name().to_owned()).or_default();
        for field in message.fields() {
            let name = used.number_of(field.name()).is_none().then(|| field.name().to_owned());
            used.names.entry(field.number()).or_insert(name);
        }
        used.reserved.extend(message.reserved_ranges());
        message.child_messages().for_each(|child| self.add(&child));
    }

    pub(super) fn of_message(&self, full_name: &str) -> Used {
        self.0.get(full_name).cloned().unwrap_or_default()
    }
}

impl Used {
    /// The field's earlier number, or else the next that was never used.
    pub(super) fn assign(&mut self, field: &str) -> u32 {
        if let Some(number) = self.number_of(field) {
            return number;
        }
        let mut number = self.names.last_key_value().map_or(1, |(last, _)| last + 1);
        while let Some(range) = self.reserved.iter().chain([&FORBIDDEN]).find(|range| range.contains(&number)) {
            number = range.end;
        }
        self.names.insert(number, Some(field.to_owned()));
        number
    }

    fn number_of(&self, field: &str) -> Option<u32> {
        self.names.iter().find(|(_, name)| name.as_deref() == Some(field)).map(|(number, _)| *number)
    }
}
