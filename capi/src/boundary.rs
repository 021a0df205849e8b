//! What crosses the boundary to C: errors and panics as errno values, strings and buffers.

use farshore_client::FsError;
use farshore_client::internal::THREAD_IDLE_MAX;
use std::cell::RefCell;
use std::ffi::{CStr, CString, c_char};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};

/// Most threads of the runtime. A host often runs one process for each of its cores.
const WORKERS_MAX: usize = 8;

static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let workers = std::thread::available_parallelism().map_or(1, usize::from).clamp(2, WORKERS_MAX);
    Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name("farshore")
        .thread_keep_alive(THREAD_IDLE_MAX)
        .enable_all()
        .build()
});

thread_local! {
    static LAST_ERROR: RefCell<CString> = RefCell::default();
}

/// A failed call.
#[derive(Debug)]
pub struct Failure {
    pub errno: i32,
    pub message: String,
}

pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    pub fn new(errno: i32, message: impl Into<String>) -> Failure {
        Failure { errno, message: message.into() }
    }

    pub fn invalid(message: impl Into<String>) -> Failure {
        Failure::new(libc::EINVAL, message)
    }

    fn panic() -> Failure {
        Failure::new(libc::EIO, "Farshore's library has a bug, whose message is on the standard error; please report it")
    }
}

impl From<FsError> for Failure {
    fn from(error: FsError) -> Failure {
        Failure::new(error.errno(), error.to_string())
    }
}

/// Runs the body of an exported function, and returns its result as the header says.
pub fn guard(body: impl FnOnce() -> Result<i64>) -> i64 {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|_| Err(Failure::panic())).unwrap_or_else(|failure| {
        let message = CString::new(failure.message.replace('\0', "\\0")).unwrap_or_default();
        // A thread that is ending has no storage any more.
        let _ = LAST_ERROR.try_with(|last| last.replace(message));
        -i64::from(failure.errno)
    })
}

#[unsafe(no_mangle)]
pub extern "C" fn farshore_last_error() -> *const c_char {
    LAST_ERROR.try_with(|last| last.borrow().as_ptr()).unwrap_or(c"".as_ptr())
}

/// Runs work to its end on the runtime, and waits for it.
pub fn run<T: Send + 'static>(work: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    let runtime = RUNTIME.as_ref().map_err(|error| Failure::new(libc::EIO, format!("cannot start threads: {error}")))?;
    runtime.block_on(runtime.spawn(Box::pin(work))).map_err(|_| Failure::panic())?
}

/// Fails for a null pointer. A function calls it for its results before it changes anything.
pub fn not_null<T>(pointer: *const T) -> Result<()> {
    if pointer.is_null() { Err(Failure::invalid("a pointer is NULL")) } else { Ok(()) }
}

/// The bytes of a string, without its zero.
pub unsafe fn string(pointer: *const c_char) -> Result<Vec<u8>> {
    not_null(pointer)?;
    // SAFETY: the crate's contract.
    Ok(unsafe { CStr::from_ptr(pointer) }.to_bytes().to_vec())
}

pub unsafe fn bytes(pointer: *const u8, length: u32) -> Result<Vec<u8>> {
    not_null(pointer)?;
    // SAFETY: the crate's contract.
    Ok(unsafe { std::slice::from_raw_parts(pointer, length as usize) }.to_vec())
}

/// Stores a result. The pointer need not be aligned, since a runtime such as Java's passes arrays of bytes.
pub unsafe fn store<T>(pointer: *mut T, value: T) -> Result<i64> {
    not_null(pointer)?;
    // SAFETY: the crate's contract.
    unsafe { pointer.write_unaligned(value) };
    Ok(0)
}

/// Copies a result into the caller's buffer, and returns its length.
pub unsafe fn fill(buffer: *mut u8, capacity: u32, result: &[u8]) -> Result<i64> {
    not_null(buffer)?;
    if result.len() > capacity as usize {
        return Err(Failure::new(libc::ERANGE, format!("the result needs a buffer of {} bytes", result.len())));
    }
    // SAFETY: by the crate's contract the buffer has `capacity` bytes.
    unsafe { buffer.copy_from_nonoverlapping(result.as_ptr(), result.len()) };
    Ok(result.len() as i64)
}
