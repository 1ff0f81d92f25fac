//! A model of overlapping journal writes, against the real recovery: a power cut keeps any blocks of the frames in flight, and damage
//! strikes any frame.

use std::ops::Range;
use std::time::Duration;

use milena_engine::journal::frame;
use milena_engine::journal::overlap::Overlap;
use milena_engine::types::{Monotonic, PartitionIndex, TopicId};
use milena_os::entropy::Entropy;

use super::*;

const ID: [u8; 16] = [7; 16];

/// Frame N has one entry, of partition N.
fn key(sequence: usize) -> Key {
    Key { topic: TopicId([1; 16]), partition: PartitionIndex(sequence.try_into().unwrap()) }
}

#[derive(Default)]
struct History {
    bytes: Vec<u8>,
    frames: Vec<Range<usize>>,
    /// How many frames were acknowledged when the last one began.
    acknowledged: usize,
}

fn history(random: &impl Fn(usize) -> usize) -> History {
    let (mut history, mut overlap) = (History::default(), Overlap::default());
    for sequence in 1..=3 + random(14) {
        let now = Monotonic(Duration::from_secs(sequence as u64));
        let batch = crate::maintenance::fixture::batch_of(Default::default(), 0, &vec![1; [100, 100, 9000, 100_000][random(4)]]);
        let mut bytes = [&[0; frame::HEAD][..], &frame::entry_head(key(sequence), batch.len().try_into().unwrap()), &batch].concat();
        let length = (bytes.len() + 1).next_multiple_of(ALIGN);
        // The journal's thread writes the first frame of a file alone.
        while overlap.count() > 0 && (sequence == 2 || overlap.room(now) < length || random(3) == 0) {
            overlap.on_oldest_ended();
            history.acknowledged += 1;
        }
        bytes.extend(Some(overlap.count()).filter(|count| *count > 0));
        frame::seal(&mut bytes, sequence as u64, ID, 1).unwrap();
        bytes.resize(length, 0);
        overlap.on_begun(now, length);
        history.frames.push(history.bytes.len()..history.bytes.len() + length);
        history.bytes.extend(bytes);
    }
    history
}

fn recover(bytes: &[u8]) -> io::Result<(Found, u64)> {
    let (disk, directory) = (Os::in_memory().disk, Path::new("/"));
    disk.open(&path_of(directory, 0), OpenOptions::REPLACE)?.write_all_at(0, bytes)?;
    found::read(&disk, directory, ID, &Fences::default(), &mut Space::new(1 << 30))
}

fn random_below(seed: u64) -> impl Fn(usize) -> usize {
    let entropy = Entropy::seeded(seed);
    move |limit| usize::try_from(entropy.next_u64() % limit as u64).unwrap()
}

#[test]
fn a_power_cut_leaves_a_prefix_with_every_acknowledged_frame() {
    let mut overtaken = 0;
    for seed in 0..200 {
        let random = random_below(seed);
        let History { mut bytes, frames, acknowledged } = history(&random);
        let is_whole: Vec<bool> = (0..frames.len()).map(|index| index < acknowledged || random(3) > 0).collect();
        for (frame, _) in frames.iter().zip(&is_whole).filter(|(_, is_whole)| !**is_whole) {
            bytes[frame.start + random(frame.len() / ALIGN) * ALIGN..][..ALIGN].fill(0);
        }
        let prefix = is_whole.iter().take_while(|is_whole| **is_whole).count();
        let newest = is_whole.iter().rposition(|is_whole| *is_whole).unwrap() + 1;
        let (found, next) = recover(&bytes).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert!((1..=frames.len()).all(|sequence| found.holds(key(sequence)) == (sequence <= prefix)), "seed {seed}");
        assert!(next > newest as u64, "seed {seed}: the number of a whole frame would be used again");
        overtaken += usize::from(newest > prefix);
    }
    assert!(overtaken > 40, "{overtaken}");
}

#[test]
fn damage_fails_recovery_if_a_later_frame_proves_it_and_is_doubtful_otherwise() {
    for seed in 0..200 {
        let random = random_below(seed);
        let History { mut bytes, frames, acknowledged } = history(&random);
        // Without its head, the last frame looks like one that was never written.
        let index = random(frames.len() - 1);
        bytes[frames[index].start + random(frames[index].len() / ALIGN) * ALIGN] ^= 0x80;
        match recover(&bytes) {
            Ok((found, _)) => assert!(index >= acknowledged && found.is_torn, "seed {seed}"),
            Err(error) => assert!(index < acknowledged && error.to_string().contains("is damaged"), "seed {seed}: {error}"),
        }
    }
}
