//! This process and its neighbours: limits, signals, who holds a port.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::sys;
use crate::thread::spawn_named;

/// A process that has what we wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub process: u32,
    /// As the kernel shows it (at most 15 bytes); empty if it does not.
    pub name: String,
}

impl Holder {
    pub(crate) fn of_process(process: u32) -> Self {
        let name = std::fs::read_to_string(format!("/proc/{process}/comm")).unwrap_or_default();
        Self { process, name: name.trim_end().to_owned() }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "process {}", self.process)?;
        if self.name.is_empty() { Ok(()) } else { write!(f, " ({})", self.name) }
    }
}

/// This process's number.
pub fn id() -> u32 {
    std::process::id()
}

/// Variables of the environment whose names and values are text, as they are now.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// The names of the variables that [`environment`] omits because their values are not UTF-8.
pub fn non_utf8_variables() -> impl Iterator<Item = String> {
    std::env::vars_os().filter(|(_, value)| value.to_str().is_none()).filter_map(|(name, _)| name.into_string().ok())
}

/// Disables transparent huge pages for this process, where they would inflate the resident size of a sparsely used heap.
///
/// mimalloc's `no_thp` feature only stops requesting them, which has no effect where the host setting is `always`.
pub fn disable_transparent_huge_pages() -> io::Result<()> {
    sys::disable_transparent_huge_pages()
}

/// Ends the process with `code`, as it stands.
pub fn end(code: i32) -> ! {
    std::process::exit(code)
}

/// Ends the process with `code` once `patience` is over, whatever it does then: a thread that hangs in a dead disk is waited for in vain.
///
/// `last_words`: called before, and must not wait for long.
pub fn end_after(patience: Duration, code: i32, last_words: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let give_up = move || {
        std::thread::sleep(patience);
        last_words();
        end(code)
    };
    spawn_named("last-resort", give_up).map(drop)
}

/// A part of a file that this process runs or reads where it lies, and never writes.
struct Mapped {
    code: bool,
    start: usize,
    length: usize,
}

impl Mapped {
    /// From a line of `/proc/PID/maps`; `None`: something else.
    fn parse(line: &str) -> Option<Self> {
        // "559e3c1f7000-559e3cc96000 r-xp 003f6000 fe:00 9979985 /usr/bin/milena"
        let mut words = line.split_ascii_whitespace();
        let (range, rights, file) = (words.next()?, words.next()?, words.nth(3)?);
        let (start, end) = range.split_once('-')?;
        let (start, end) = (usize::from_str_radix(start, 16).ok()?, usize::from_str_radix(end, 16).ok()?);
        let wanted = file.starts_with('/') && matches!(rights, "r-xp" | "r--p");
        wanted.then_some(Self { code: rights == "r-xp", start, length: end.checked_sub(start)? })
    }

    fn address(&self) -> *mut std::ffi::c_void {
        std::ptr::with_exposed_provenance_mut(self.start)
    }
}

/// Gives back the pages of code that only the start has needed, which is most of what an idle process would hold, and keeps in memory what is used from
/// then on. The kernel gives up pages of files for others, those of this program among them: with consumers that read old data from the disk, the threads
/// of connections waited up to 0.1 s behind them for their own code.
///
/// Returns: bytes of the program that are kept once they are used, and all there are; the first are fewer where `RLIMIT_MEMLOCK` is.
pub fn keep_code_in_use() -> io::Result<(u64, u64)> {
    let mut mapped: Vec<Mapped> = std::fs::read_to_string("/proc/self/maps")?.lines().filter_map(Mapped::parse).collect();
    for code in mapped.iter().filter(|part| part.code) {
        // SAFETY: the kernel has just named the range as code of a file that is mapped privately and not writable: no page of it differs from
        // the file, from which it is mapped again when it is touched.
        unsafe { sys::release_mapped_pages(code.address(), code.length) }?;
    }
    let limit = getrlimit(Resource::Memlock).maximum;
    setrlimit(Resource::Memlock, Rlimit { current: limit, maximum: limit })?;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
    // What it runs comes first, if not all may be kept.
    mapped.sort_by_key(|part| !part.code);
    let all = mapped.iter().map(|part| part.length).sum::<usize>();
    let mut kept = 0;
    for part in &mapped {
        // Whoever is root may keep more than the limit.
        let whole_or_rest = [part.length, part.length.min(limit.saturating_sub(kept))];
        let keep = |length: &usize| {
            // SAFETY: it changes nothing but which pages stay, of a range that is mapped, as above.
            unsafe { sys::lock_on_use(part.address(), *length) }
        };
        kept += whole_or_rest.into_iter().find(keep).unwrap_or(0);
    }
    Ok((kept as u64, all as u64))
}

/// Keeps other users out of every file and directory that this process creates from now on, also through a library.
pub fn exclude_other_users() {
    use rustix::fs::Mode;
    let inherited = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(inherited | Mode::RWXO);
}

/// Raises the number of files this process may have open to what it is allowed to ask for. Returns (before, after).
pub fn raise_open_files_limit() -> io::Result<(u64, u64)> {
    let found = getrlimit(Resource::Nofile);
    let before = found.current.unwrap_or(u64::MAX);
    // macOS reports no maximum, but may reject more than its OPEN_MAX. Linux always has one.
    let after = found.maximum.unwrap_or(10_240);
    if after > before {
        setrlimit(Resource::Nofile, Rlimit { current: Some(after), maximum: found.maximum })?;
    }
    Ok((before, after.max(before)))
}

/// How many files this process may have open now.
pub fn open_files_limit() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// What asks this process to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Termination {
    /// SIGTERM: a supervisor.
    Terminate,
    /// SIGINT: a person at the keyboard.
    Interrupt,
}

/// Listens for SIGTERM and SIGINT from when it is made; from then on neither kills the process by itself.
#[derive(Debug)]
pub struct TerminationSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl TerminationSignals {
    pub fn listen() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for the next one.
    pub async fn next(&mut self) -> Termination {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => Termination::Terminate,
            _ = self.interrupt.recv() => Termination::Interrupt,
        }
    }
}

/// Has SIGTERM and SIGINT interrupt a thread that does nothing else. The kernel hands a signal to one thread, the first if it can: while that waits for a
/// disk, nobody would hear of it. To be called before other threads are started: theirs is what this one passes on.
pub fn take_signals_apart() -> io::Result<()> {
    mask_termination(libc::SIG_BLOCK)?;
    let wait = || {
        // Without it they are heard nowhere; it fails only for a `how` that does not exist.
        let _ = mask_termination(libc::SIG_UNBLOCK);
        loop {
            std::thread::park();
        }
    };
    spawn_named::<()>("signals", wait).map(drop)
}

fn mask_termination(how: libc::c_int) -> io::Result<()> {
    // SAFETY: the set is on this stack, and initialised by `sigemptyset` before it is read.
    let error = unsafe {
        let mut set = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGTERM);
        libc::sigaddset(&raw mut set, libc::SIGINT);
        libc::pthread_sigmask(how, &raw const set, std::ptr::null_mut())
    };
    if error == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(error)) }
}

/// Who listens on a TCP port, if `/proc` tells us: it hides other users' files from an unprivileged process.
///
/// `address`: a wildcard address matches any listener on its port, and a wildcard listener any address.
pub fn holder_of_port(address: SocketAddr) -> Option<Holder> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let inode = tables.iter().flat_map(|table| table.lines()).find_map(|line| inode_of_listener(line, address))?;
    let wanted = format!("socket:[{inode}]");
    for process in std::fs::read_dir("/proc").ok()?.flatten() {
        let Some(number) = process.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        let Ok(descriptors) = std::fs::read_dir(process.path().join("fd")) else { continue };
        let holds = |entry: std::fs::DirEntry| std::fs::read_link(entry.path()).is_ok_and(|link| link.as_os_str() == wanted.as_str());
        if descriptors.flatten().any(holds) {
            return Some(Holder::of_process(number));
        }
    }
    None
}

/// A row of `/proc/net/tcp`: `0: 0100007F:2384 00000000:0000 0A … uid timeout inode …`; state 0A listens, addresses are hexadecimal.
fn inode_of_listener(row: &str, address: SocketAddr) -> Option<u64> {
    const LISTEN: &str = "0A";
    let fields: Vec<&str> = row.split_whitespace().collect();
    let (local, state, inode) = (*fields.get(1)?, *fields.get(3)?, *fields.get(9)?);
    let (ip, port) = local.split_once(':')?;
    if state != LISTEN || u16::from_str_radix(port, 16).ok()? != address.port() {
        return None;
    }
    let any = ip.bytes().all(|digit| digit == b'0');
    let same = address.ip().is_unspecified() || any || hexadecimal(address).is_some_and(|wanted| ip.ends_with(&wanted));
    if same { inode.parse().ok() } else { None }
}

/// An IPv4 address as the kernel prints it: its four bytes as one word of this machine's order. Of IPv6 only the port is compared.
fn hexadecimal(address: SocketAddr) -> Option<String> {
    match address {
        SocketAddr::V4(address) => Some(format!("{:08X}", u32::from_ne_bytes(address.ip().octets()))),
        SocketAddr::V6(_) => Some(String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn code_that_is_not_used_leaves_memory_and_the_rest_stays() {
        let kib = |name| {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.trim_end_matches("kB").trim().parse::<u64>().unwrap()
        };
        let before = kib("RssFile:");
        let (kept, all) = keep_code_in_use().unwrap();
        assert!(kib("RssFile:") < before);
        assert!(std::panic::catch_unwind(|| "x".parse::<u8>().unwrap()).is_err(), "what was given back is there when it is called");
        assert!(kept <= all);
        assert!(kept > 0 || getrlimit(Resource::Memlock).maximum == Some(0), "{kept} of {all}");
        assert_eq!(kib("VmLck:") * 1024, kept);
    }

    #[test]
    fn we_hold_the_port_that_we_took() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let holder = holder_of_port(listener.local_addr().unwrap()).expect("our own files are visible");
        assert_eq!(holder.process, id());
        assert!(holder.to_string().starts_with(&format!("process {} (", id())), "{holder}");
    }

    #[test]
    fn rows_are_matched_by_state_port_and_address() {
        let row = "  2: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 4711 1 0000000000000000 100";
        let cases = [
            ("same", "127.0.0.1:9092", Some(4711)),
            ("wildcard wanted", "0.0.0.0:9092", Some(4711)),
            ("another address", "10.0.0.1:9092", None),
            ("another port", "127.0.0.1:9093", None),
        ];
        for (name, address, inode) in cases {
            assert_eq!(inode_of_listener(row, address.parse().unwrap()), inode, "{name}");
        }
        let connected = row.replace(" 0A ", " 01 ");
        assert_eq!(inode_of_listener(&connected, "127.0.0.1:9092".parse().unwrap()), None);
        assert_eq!(inode_of_listener("  sl  local_address rem_address   st", "127.0.0.1:9092".parse().unwrap()), None);
    }

    #[test]
    fn what_is_mapped_from_files_and_not_written() {
        let parse = |line| Mapped::parse(line).map(|part| (part.code, part.start, part.length));
        assert_eq!(parse("559e3c1f7000-559e3c1f9000 r-xp 003f6000 fe:00 9979985 /usr/bin/milena"), Some((true, 0x559e_3c1f_7000, 0x2000)));
        assert_eq!(parse("559e3c1f7000-559e3c1f8000 r--p 00000000 fe:00 9979985 /usr/bin/milena"), Some((false, 0x559e_3c1f_7000, 0x1000)));
        assert_eq!(parse("559e3c1f7000-559e3c1f8000 rw-p 00000000 fe:00 9979985 /usr/bin/milena"), None);
        assert_eq!(parse("559e3c1f7000-559e3c1f8000 rw-p 00000000 00:00 0"), None);
        assert_eq!(parse("7ffd3c1f7000-7ffd3c1f8000 r-xp 00000000 00:00 0                          [vdso]"), None);
    }

    #[test]
    fn the_limit_is_raised_to_the_maximum() {
        let (before, after) = raise_open_files_limit().unwrap();
        assert!(after >= before);
        assert_eq!(raise_open_files_limit().unwrap(), (after, after));
    }
}
