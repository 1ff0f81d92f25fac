//! Disk access under a seccomp filter, as container runtimes install one. Each filter applies to one short-lived thread.

use std::{io, thread};

use milena_os::disk::{Disk, OpenOptions};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

pub(crate) fn probe() -> io::Result<()> {
    thread::spawn(reject_optional_calls).join().unwrap()
}

pub(crate) fn rejected_calls_are_not_disk_failures() {
    let directory = tempfile::tempdir().unwrap();
    let file = Disk::Real.open(&directory.path().join("segment"), OpenOptions::CREATE).unwrap();
    file.write_all_at(0, b"data").unwrap();
    let filtered = thread::spawn(move || {
        reject_optional_calls().unwrap();
        file.allocate(6).unwrap();
        file.read_ahead(0, 6).unwrap();
        let mut bytes = [1; 6];
        assert_eq!(file.read_warm_at(0, &mut bytes).unwrap(), Some(6));
        assert_eq!(&bytes, b"data\0\0");
    });
    filtered.join().unwrap();
}

fn reject_optional_calls() -> io::Result<()> {
    let calls = [libc::SYS_preadv2, libc::SYS_fadvise64, libc::SYS_fallocate].map(|call| (call, Vec::new()));
    let architecture = std::env::consts::ARCH.try_into().map_err(io::Error::other)?;
    let filter = SeccompFilter::new(calls.into(), SeccompAction::Allow, SeccompAction::Errno(libc::EPERM.cast_unsigned()), architecture);
    seccompiler::apply_filter(&BpfProgram::try_from(filter.unwrap()).unwrap()).map_err(io::Error::other)
}
