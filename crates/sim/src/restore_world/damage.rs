//! What can happen to the objects of a store between the loss of a cluster and its restore.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_os::entropy::Random;

/// The objects of a store, by name.
pub(super) type Objects = BTreeMap<String, Bytes>;

/// A part of the name of each kind of object.
const KINDS: [&str; 6] = ["owner/", "reports/", "metadata/", "/manifests/", "/index", ".log"];
const FATES: [Fate; 3] = [Fate::Missing, Fate::Stale, Fate::Corrupt];
/// Every kind with every fate, and no damage.
pub(super) const DAMAGES: u64 = 1 + (KINDS.len() * FATES.len()) as u64;

#[derive(Debug, Clone, Copy)]
enum Fate {
    Missing,
    /// All objects of the kind are as they were a few seconds earlier, as in a copy of the store that was made piece by piece.
    Stale,
    Corrupt,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Damage {
    kind: &'static str,
    fate: Fate,
}

impl Damage {
    /// `number` is below [`DAMAGES`].
    pub(super) fn nth(number: u64) -> Option<Self> {
        let number = usize::try_from(number).ok()?.checked_sub(1)?;
        Some(Self { kind: KINDS[number / FATES.len()], fate: FATES[number % FATES.len()] })
    }

    pub(super) fn apply(self, objects: &mut Objects, earlier: &Objects, random: &mut Random) {
        let names: Vec<String> = objects.keys().filter(|name| name.contains(self.kind)).cloned().collect();
        let chosen = names[random.below(names.len() as u64) as usize].clone();
        // Among numbered objects, only the last one of a directory counts.
        let directory = chosen.trim_end_matches(|character: char| character.is_ascii_digit());
        let chosen = names.iter().rfind(|name| name.starts_with(directory)).unwrap_or(&chosen);
        match self.fate {
            Fate::Missing if random.chance(300) => objects.retain(|name, _| !name.contains(self.kind)),
            Fate::Missing => drop(objects.remove(chosen)),
            Fate::Stale => {
                objects.retain(|name, _| !name.contains(self.kind));
                objects.extend(earlier.iter().filter(|(name, _)| name.contains(self.kind)).map(|(name, it)| (name.clone(), it.clone())));
            }
            Fate::Corrupt => {
                let mut bytes = objects[chosen].to_vec();
                let position = random.below(bytes.len() as u64) as usize;
                bytes[position] ^= 1;
                objects.insert(chosen.clone(), bytes.into());
            }
        }
    }
}
