//! Measures the memory that a cgroup charges for this process: resident pages, and the kernel's
//! socket buffers.

mod limit;
mod others;

use std::fs::File;
use std::os::fd::RawFd;
use std::os::unix::fs::FileExt;
use std::time::Duration;

pub use self::limit::limit;
pub use self::others::OtherProcesses;

/// Kernel structures of an open socket, in bytes.
const SOCKET: u64 = 4096;
/// The part of the binary that must stay in memory under load, in bytes.
const HOT_CODE: u64 = 16 << 20;

/// Measures the memory of this process, in bytes.
///
/// Keeps its files open, because it must work when no descriptor is free. Without `/proc`, all
/// results are 0.
pub struct MemoryProbe {
    statm: Option<File>,
    status: Option<File>,
    sockstat: Option<File>,
}

impl MemoryProbe {
    pub fn open() -> Self {
        let paths = [
            "/proc/self/statm",
            "/proc/self/status",
            "/proc/net/sockstat",
        ];
        let [statm, status, sockstat] = paths.map(|path| File::open(path).ok());
        Self {
            statm,
            status,
            sockstat,
        }
    }

    /// Returns the resident memory without most of the binary's pages, which the kernel drops
    /// before it kills a process.
    pub fn resident(&self) -> u64 {
        read(self.statm.as_ref(), |text| {
            let Resident { all, file_backed } = Resident::parse(text)?;
            Some(all.saturating_sub(file_backed.saturating_sub(HOT_CODE)))
        })
    }

    /// Returns the memory of this process's sockets. Takes one system call per descriptor.
    pub fn sockets(&self) -> u64 {
        let table = read(self.status.as_ref(), |text| {
            numbers_after(text, "FDSize:").next()
        });
        let all = 0..RawFd::try_from(table).unwrap_or(RawFd::MAX);
        all.filter_map(socket_buffers)
            .map(|buffers| buffers + SOCKET)
            .sum()
    }

    /// Returns the buffer memory of all TCP and UDP sockets on the machine. Takes one system call,
    /// so it shows cheaply when [`Self::sockets`] may have changed.
    pub fn machine_sockets(&self) -> u64 {
        read(self.sockstat.as_ref(), |text| {
            Some(numbers_after(text, "mem").sum())
        }) * page_size()
    }
}

/// The CPU time that this process has used. Unlike wall time, it excludes waiting for a core.
#[derive(Clone, Copy, Default)]
pub struct CpuTime {
    pub this_thread: Duration,
    pub other_threads: Duration,
}

impl CpuTime {
    pub fn now() -> Self {
        let [this_thread, process] = [
            libc::CLOCK_THREAD_CPUTIME_ID,
            libc::CLOCK_PROCESS_CPUTIME_ID,
        ]
        .map(|clock| {
            let mut time = libc::timespec::default();
            // SAFETY: The pointer is valid for the call. A failure leaves the time at zero.
            unsafe { libc::clock_gettime(clock, &raw mut time) };
            Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
        });
        Self {
            this_thread,
            other_threads: process.saturating_sub(this_thread),
        }
    }
}

/// The second and third field of `/proc/PID/statm`, in bytes.
struct Resident {
    all: u64,
    file_backed: u64,
}

impl Resident {
    fn parse(statm: &str) -> Option<Self> {
        let field = |index| Some(statm.split(' ').nth(index)?.parse::<u64>().ok()? * page_size());
        Some(Self {
            all: field(1)?,
            file_backed: field(2)?,
        })
    }
}

/// Uses libc, because the rustix function crashes under valgrind.
fn page_size() -> u64 {
    // SAFETY: The function has no preconditions.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

fn read(file: Option<&File>, parse: impl FnOnce(&str) -> Option<u64>) -> u64 {
    let mut text = [0; 1024];
    let length = file
        .and_then(|file| file.read_at(&mut text, 0).ok())
        .unwrap_or(0);
    parse(&String::from_utf8_lossy(&text[..length])).unwrap_or(0)
}

fn numbers_after(text: &str, label: &str) -> impl Iterator<Item = u64> {
    let pairs = text.split_whitespace().zip(text.split_whitespace().skip(1));
    pairs
        .filter(move |(word, _)| *word == label)
        .filter_map(|(_, number)| number.parse().ok())
}

/// Returns the memory in the receive and send queues, or `None` if `descriptor` is not an open
/// socket.
pub fn socket_buffers(descriptor: RawFd) -> Option<u64> {
    let values = socket_counters(descriptor)?;
    let receive_queue = values[libc::SK_MEMINFO_RMEM_ALLOC as usize];
    let send_queue = values[libc::SK_MEMINFO_WMEM_QUEUED as usize];
    Some(u64::from(receive_queue) + u64::from(send_queue))
}

/// Returns the values of `SO_MEMINFO`, indexed by `SK_MEMINFO_*`.
pub(crate) fn socket_counters(
    descriptor: RawFd,
) -> Option<[u32; libc::SK_MEMINFO_DROPS as usize + 1]> {
    let mut values = [0_u32; _];
    let pointer = values.as_mut_ptr().cast();
    let mut length = size_of_val(&values) as libc::socklen_t;
    // SAFETY: The kernel writes at most `length` bytes, and changes no state of the descriptor.
    let result = unsafe {
        libc::getsockopt(
            descriptor,
            libc::SOL_SOCKET,
            libc::SO_MEMINFO,
            pointer,
            &mut length,
        )
    };
    (result == 0).then_some(values)
}

/// Keeps the kernel from using transparent huge pages for this process and its children.
///
/// When a part of such a page is released, resident memory shrinks, but a cgroup still charges the
/// whole page. So [`MemoryProbe`] would miss the very memory that load shedding has just freed.
pub fn disable_huge_pages() {
    // Emulators and sandboxes may not have this call, which is no reason to stop.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Makes glibc's allocator keep a few megabytes of freed memory for each thread.
///
/// A brotli or zstd encoder takes that much for one response. By default, each response would get
/// fresh pages from the kernel, which costs more than the compression.
pub fn reuse_large_allocations() {
    #[cfg(target_env = "gnu")]
    // SAFETY: The function has no preconditions.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 4 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 8 << 20);
    }
}

/// Returns the free pages of the heap to the kernel, which allocators otherwise keep for later.
pub fn release_free_pages() {
    #[cfg(target_env = "gnu")]
    // SAFETY: The function has no preconditions.
    unsafe {
        libc::malloc_trim(0);
    }
    #[cfg(feature = "jemalloc")]
    // SAFETY: The name is a C string, and the call neither reads nor writes a value. Arena 4096
    // stands for all.
    unsafe {
        use std::ptr::null_mut;
        tikv_jemalloc_sys::mallctl(
            c"arena.4096.purge".as_ptr(),
            null_mut(),
            null_mut(),
            null_mut(),
            0,
        );
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn measures_data_that_waits_in_sockets() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (receiver, _) = listener.accept().unwrap();
        let queued = |sender: &TcpStream| {
            [sender, &receiver].map(|it| socket_buffers(it.as_raw_fd()).unwrap())
        };
        assert_eq!(queued(&sender), [0, 0]);
        sender.set_nonblocking(true).unwrap();
        let written: usize = std::iter::from_fn(|| sender.write(&[0; 10_000]).ok()).sum();
        let [to_send, to_receive] = queued(&sender);
        assert!(to_send > 0 && to_receive > 0 && to_send + to_receive >= written as u64);
        let probe = MemoryProbe::open();
        assert!(probe.sockets() >= written as u64 && probe.machine_sockets() > 0);
        assert_eq!(
            socket_buffers(File::open("/dev/null").unwrap().as_raw_fd()),
            None
        );
    }

    #[test]
    fn cpu_time_of_another_thread_counts_as_such() {
        let work = || {
            while CpuTime::now().this_thread < Duration::from_millis(20) {}
        };
        std::thread::spawn(work).join().unwrap();
        assert!(CpuTime::now().other_threads >= Duration::from_millis(20));
    }

    #[test]
    fn large_allocations_are_reused_without_page_faults() {
        let minor_faults = || {
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            let (_, fields) = stat.rsplit_once(") ").unwrap();
            fields.split(' ').nth(7).unwrap().parse::<u64>().unwrap()
        };
        let use_tables = || drop(black_box([(); 3].map(|()| vec![1_u8; 1 << 20])));

        reuse_large_allocations();
        use_tables();
        let before = minor_faults();
        for _ in 0..10 {
            use_tables();
        }
        assert!(minor_faults() - before < 100);
    }

    #[test]
    fn measures_resident_memory() {
        let _pages = black_box(vec![1_u8; 64 << 20]);
        assert!(MemoryProbe::open().resident() > 64 << 20);
    }
}
