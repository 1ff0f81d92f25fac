//! The disk's own rate and latency for direct, synchronous writes, which bound every durable result.

use std::time::{Duration, Instant};

use anyhow::Result;
use milena_os::disk::{AlignedBuffer, Disk, OpenOptions};

use crate::Plan;
use crate::measure::{percentile, spread};

const FILE_BYTES: u64 = 256 << 20;

pub(crate) fn disk(plan: &Plan) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("direct");
    let file = Disk::Real.open(&path, OpenOptions::REPLACE)?;
    let zeros = vec![0; 1 << 20];
    (0..FILE_BYTES).step_by(zeros.len()).try_for_each(|at| file.write_all_at(at, &zeros))?;
    file.sync_all()?;
    let mut file = Disk::Real.open_durable(&path)?;
    println!("\nDisk: one synchronous write at a time over a zeroed file, {:?}", file.durably());
    for kib in [16, 1024] {
        let mut block = AlignedBuffer::with_capacity(kib << 10);
        block.extend_from_slice(&vec![1; kib << 10]);
        let (mut rates, mut micros) = (Vec::new(), Vec::new());
        for _ in 0..plan.pairs {
            let (began, before) = (Instant::now(), micros.len());
            for at in (0..FILE_BYTES).step_by(block.len()).cycle().take_while(|_| began.elapsed() < Duration::from_secs(plan.seconds)) {
                let write_began = Instant::now();
                file.write(at, &block)?;
                micros.push(u64::try_from(write_began.elapsed().as_micros())?);
            }
            rates.push(((micros.len() - before) * block.len()) as f64 / 1e9 / began.elapsed().as_secs_f64());
        }
        micros.sort_unstable();
        let (p50, p99) = (percentile(&micros, 0.5), percentile(&micros, 0.99));
        println!("{kib:>5} KiB {}, p50 {p50} p99 {p99} us", spread(rates.into_iter(), "GB/s"));
    }
    Ok(())
}
