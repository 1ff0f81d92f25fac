//! One kind of call meets a bad disk, and nothing else does: readers, appends, the cleaner or a move have to notice by themselves.
//!
//! Three log directories, of which the second is on a file system of our own (`forgetful`). There is no journal and no checkpoint in time, which
//! would notice for everybody (`lost_directory`). The directory goes offline with its reason, and the same work goes on in the others.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use milena_system::batch::{Producer, Template, now_ms};
use milena_system::forgetful::{Errno, Fault, Operation};
use milena_system::keyed::{self, Keyed};
use milena_system::server::{Server, free_address, properties};
use milena_system::wire::Connection;
use rustix::fs::{Advice, fadvise};

use super::lost_directory::{GONE, OFFLINE, PATIENCE, STALL_MS};
use super::power::cannot_mount;
use super::volume::Volume;
use super::{Outcome, Setting};

const OPTIONS: &str = "durability=page-cache\nnum.io.threads=2\nnum.replica.alter.log.dirs.threads=1\nlog.cleaner.backoff.ms=10\n\
                       socket.listen.backlog.size=4096\n";
const TOPIC: &str = "orders";
const PARTITIONS: i32 = 9;
const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "1048576");
/// Of 16 KiB and one record each: three small segments.
const BATCHES: i64 = 160;
const HANGS: &str = "has not returned";

/// More readers than there are threads and places in their queues. All of them are answered, and who reads another disk does not wait for that.
pub(super) fn reads_hang(setting: &Setting) -> Result<Outcome> {
    const READERS: usize = 200;
    with_house(setting, Volume::ext4, &[], |house| {
        let (sound, bad) = (house.filled(&house.first)?, house.filled(&house.second)?);
        house.make_cold(&house.first, sound)?;
        house.make_cold(&house.second, bad)?;
        house.volume.disk.hang(Operation::Read, "ext4.img");
        let read = |mut connection: Connection| thread::spawn(move || connection.fetch(TOPIC, bad, BATCHES / 2, 1 << 20).map(drop));
        let readers = (0..READERS).map(|_| house.connect().map(read)).collect::<Result<Vec<_>>>()?;
        house.until("a call hangs", || Ok(house.volume.disk.hanging() > 0))?;
        ensure!(!house.connect()?.fetch(TOPIC, sound, BATCHES / 2, 1 << 20)?.records.is_empty(), "nothing is read of the sound disk");
        ensure!(house.server.count(OFFLINE)? == 0, "a reader of the sound disk has waited for the other one");
        house.goes_offline(HANGS)?;
        readers.into_iter().try_for_each(|reader| is_gone(reader.join().map_err(|_| anyhow!("a reader panicked"))?))?;
        house.append(sound)
    })
}

/// The place of the records is known without a read, so that the error comes when the reply has begun. The records have less
/// than 16 KiB, because the broker may verify a larger range before its reply.
pub(super) fn read_fails(setting: &Setting) -> Result<Outcome> {
    with_house(setting, Volume::plain, &[], |house| {
        let bad = house.filled(&house.second)?;
        let segment = File::open(first_segment(&house.second, bad))?;
        let start = segment.metadata()?.len();
        let batch = keyed::batch(Producer::NONE, -1, now_ms(), &[Keyed { key: vec![1], value: Some(vec![7; 15 << 10]) }]);
        house.connect()?.produce(TOPIC, bad, &batch)?;
        house.make_cold(&house.second, bad)?;
        // Leaves in memory what a search looks at: the batch before the last one, and the last one's header.
        fadvise(&segment, 0, None, Advice::Random)?;
        segment.read_exact_at(&mut [0; 28 << 10], start - (24 << 10))?;
        house.volume.disk.fail(Fault { operation: Operation::Read, name: ".log", errno: Errno::IO, after: 0, lasting: true });
        ensure!(house.connect()?.fetch(TOPIC, bad, BATCHES, 8 << 20).is_err(), "what cannot be read is served");
        house.goes_offline(&io::Error::from(Errno::IO).to_string())?;
        is_gone(house.connect()?.fetch(TOPIC, bad, 0, 8 << 20).map(drop))
    })
}

/// The thread that is left serves the other directories, before anybody knows that the disk is dead, too.
pub(super) fn append_hangs(setting: &Setting) -> Result<Outcome> {
    with_house(setting, Volume::plain, &[], |house| {
        let (sound, bad) = (house.filled(&house.first)?, house.filled(&house.second)?);
        house.volume.disk.hang(Operation::Write, ".log");
        let _unanswered = house.begin_append(bad)?;
        house.until("a call hangs", || Ok(house.volume.disk.hanging() > 0))?;
        house.append(sound)?;
        ensure!(house.server.count(OFFLINE)? == 0, "a producer of the sound disk has waited for the other one");
        house.goes_offline(HANGS)?;
        is_gone(house.append(bad))?;
        house.append(sound)
    })
}

/// A broker that can serve nobody says so, and ends.
pub(super) fn appends_hang_on_every_thread(setting: &Setting) -> Result<Outcome> {
    with_house(setting, Volume::plain, &[], |house| {
        house.volume.disk.hang(Operation::Write, ".log");
        let _unanswered = partitions_in(&house.second).map(|bad| house.begin_append(bad)).collect::<Result<Vec<_>>>()?;
        house.goes_offline(HANGS)?;
        house.until("it says that it stops", || Ok(house.server.count("io_threads_hang")? > 0))?;
        house.volume.disk.let_go();
        let status = house.server.wait(PATIENCE)?;
        ensure!(status.code() == Some(1), "it ended with {status}: {}", house.server.said());
        Ok(())
    })
}

pub(super) fn compaction_hangs(setting: &Setting) -> Result<Outcome> {
    with_house(setting, Volume::plain, &[SMALL_SEGMENTS, ("cleanup.policy", "compact")], |house| {
        house.volume.disk.hang(Operation::Sync, ".cleaned");
        house.filled(&house.second)?;
        house.goes_offline(HANGS)?;
        let segment = first_segment(&house.first, house.filled(&house.first)?);
        house.until("the sound directory is compacted", || Ok(segment.metadata().is_ok_and(|found| found.len() < 100_000)))
    })
}

/// The partition stays where it is, and the one thread for moves takes it elsewhere.
pub(super) fn move_hangs(setting: &Setting) -> Result<Outcome> {
    with_house(setting, Volume::plain, &[SMALL_SEGMENTS], |house| {
        let moved = house.filled(&house.first)?;
        house.volume.disk.hang(Operation::Sync, ".log");
        house.connect()?.move_partition(TOPIC, moved, &house.second.to_string_lossy())?;
        house.goes_offline(HANGS)?;
        house.connect()?.move_partition(TOPIC, moved, &house.third.to_string_lossy())?;
        house.until("the next move arrives", || Ok(house.server.count("partition_moved")? > 0))?;
        let fetched = house.connect()?.fetch(TOPIC, moved, 0, 1 << 20)?;
        ensure!(fetched.high_watermark == BATCHES && first_segment(&house.third, moved).exists(), "it has not arrived whole");
        Ok(())
    })
}

struct House {
    server: Server,
    volume: Volume,
    first: PathBuf,
    /// The bad one.
    second: PathBuf,
    third: PathBuf,
}

/// `options`: of the topic, which has partitions in every directory.
fn with_house(
    setting: &Setting,
    mount: fn(&Path, u64) -> io::Result<Volume>,
    options: &[(&str, &str)],
    scenario: impl FnOnce(&mut House) -> Result<()>,
) -> Result<Outcome> {
    let directory = tempfile::tempdir()?;
    let volume = match mount(directory.path(), setting.seed) {
        Ok(volume) => volume,
        Err(error) => return Ok(cannot_mount(&error)),
    };
    let (first, second, third) = (directory.path().join("first"), volume.path().join("second"), directory.path().join("third"));
    let (address, data) = (free_address()?, format!("{},{},{}", first.display(), second.display(), third.display()));
    let text = properties(address, Path::new(&data), &format!("{OPTIONS}milena.disk.stall.timeout.ms={STALL_MS}\n"));
    let mut house = House { server: setting.program.start_with(directory.path(), address, &text)?, volume, first, second, third };
    house.connect()?.create_topic(TOPIC, PARTITIONS, options)?;
    scenario(&mut house).map(|()| Outcome::Held)
}

impl House {
    fn connect(&self) -> Result<Connection> {
        Connection::open(self.server.address)
    }

    /// Writes one key again and again into a partition of `directory`; gives which.
    fn filled(&self, directory: &Path) -> Result<i32> {
        let partition = partitions_in(directory).next().context("no partition lies there")?;
        let batch = keyed::batch(Producer::NONE, -1, now_ms(), &[Keyed { key: vec![1], value: Some(vec![7; 16 << 10]) }]);
        let mut connection = self.connect()?;
        (0..BATCHES).try_for_each(|_| connection.produce(TOPIC, partition, &batch).map(drop))?;
        Ok(partition)
    }

    fn begin_append(&self, partition: i32) -> Result<Connection> {
        let mut connection = self.connect()?;
        connection.send_produce(TOPIC, partition, Template::new(1, 100, Producer::NONE).sealed(0, -1))?;
        Ok(connection)
    }

    fn append(&self, partition: i32) -> Result<()> {
        self.begin_append(partition)?.receive_produce().map(drop)
    }

    /// Takes a partition's records out of memory, and out of that of the file which an ext4 lies in.
    fn make_cold(&self, directory: &Path, partition: i32) -> Result<()> {
        for path in [first_segment(directory, partition)].into_iter().chain(self.volume.is_ext4().then(|| self.volume.image())) {
            let file = File::open(path)?;
            file.sync_all()?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
        Ok(())
    }

    fn goes_offline(&self, reason: &str) -> Result<()> {
        self.until("the broker notices", || Ok(self.server.count(OFFLINE)? > 0))?;
        let complaints = self.server.complaints()?;
        let says_why = |line: &String| line.contains(OFFLINE) && line.contains(reason) && line.contains("second");
        ensure!(complaints.iter().any(says_why), "it does not say why: {complaints:?}");
        Ok(())
    }

    fn until(&self, what: &str, holds: impl Fn() -> Result<bool>) -> Result<()> {
        let began = Instant::now();
        while !holds()? {
            ensure!(began.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}: {}", self.server.said());
            thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}

impl Drop for House {
    /// Who waits for a disk that hangs cannot be killed.
    fn drop(&mut self) {
        self.volume.disk.let_go();
    }
}

fn partitions_in(directory: &Path) -> impl Iterator<Item = i32> {
    (0..PARTITIONS).filter(move |partition| directory.join(format!("{TOPIC}-{partition}")).is_dir())
}

fn first_segment(directory: &Path, partition: i32) -> PathBuf {
    directory.join(format!("{TOPIC}-{partition}/{:020}.log", 0))
}

fn is_gone(answer: Result<()>) -> Result<()> {
    match answer {
        Ok(()) => Err(anyhow!("the bad directory is served")),
        Err(end) if end.downcast_ref().is_some_and(|code| GONE.contains(code)) => Ok(()),
        Err(end) => Err(end.context("in the bad directory")),
    }
}
