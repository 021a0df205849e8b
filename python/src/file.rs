//! An open file, which is read and written at offsets. The position and the buffer are Python's.

use crate::error;
use crate::runtime::{Owned, Runtime};
use farshore_client::fs::{self, File};
use farshore_client::internal::ReadBuffer;
use farshore_types::Locked;
use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use std::cell::RefCell;
use std::mem::MaybeUninit;
use std::sync::{Arc, Mutex};

/// Most bytes of one read or write of the library. A read that ends at a multiple of it mostly lies in one block, and is copied only once.
const PIECE: usize = 1 << 20;

thread_local! {
    static BUFFER: RefCell<ReadBuffer> = RefCell::default();
}

/// An open file of a connection.
#[pyclass(frozen, module = "farshore._native")]
pub(crate) struct Handle {
    /// `None` once it is closed. Only a thread that has the GIL locks it.
    file: Mutex<Option<Owned<File>>>,
    volume: Arc<str>,
}

impl Handle {
    pub fn new(runtime: &'static Runtime, volume: Arc<str>, file: File) -> Handle {
        Handle { file: Mutex::new(Some(Owned::new(runtime, file))), volume }
    }

    fn get(&self) -> PyResult<(&'static Runtime, File)> {
        let file = self.file.locked();
        file.as_ref().ok_or_else(error::closed)?.get().map(|(runtime, file)| (runtime, file.clone()))
    }

    fn call<T: Send + 'static, F>(&self, py: Python<'_>, work: impl FnOnce(File) -> F) -> PyResult<T>
    where
        F: Future<Output = fs::Result<T>> + Send + 'static,
    {
        let (runtime, file) = self.get()?;
        runtime.run(py, work(file))?.map_err(|error| error::of_call(&self.volume, &error))
    }

    /// Reads until `target` is full or the file ends. It runs on the calling thread, so cached data needs no other thread.
    fn fill(&self, py: Python<'_>, offset: u64, target: &mut [MaybeUninit<u8>]) -> PyResult<usize> {
        let (runtime, file) = self.get()?;
        let read = async move {
            let mut filled = 0;
            while filled < target.len() {
                if filled > 0 {
                    // Signals are noticed only between polls, and a read from memory never waits.
                    tokio::task::yield_now().await;
                }
                let at = offset.saturating_add(filled as u64);
                let wanted = (PIECE - (at % PIECE as u64) as usize).min(target.len() - filled);
                let mut put = |data: &[u8]| target[filled..filled + data.len()].write_copy_of_slice(data).len();
                let cached = BUFFER.with_borrow_mut(|buffer| file.read_now(at, wanted as u32, buffer).map(|data| put(&data)));
                let count = match cached {
                    Some(count) => count,
                    None => put(&file.read_at(at, wanted as u32).await?),
                };
                filled += count;
                if count < wanted {
                    break;
                }
            }
            Ok(filled)
        };
        runtime.wait(py, read)?.map_err(|error| error::of_call(&self.volume, &error))
    }
}

#[pymethods]
impl Handle {
    /// Whether a parent of this process has opened the file.
    #[getter]
    fn inherited(&self) -> bool {
        self.file.locked().as_ref().is_some_and(Owned::is_inherited)
    }

    #[getter]
    fn closed(&self) -> bool {
        self.file.locked().is_none()
    }

    fn readinto(&self, py: Python<'_>, offset: u64, buffer: PyBuffer<u8>) -> PyResult<usize> {
        if buffer.readonly() || !buffer.is_c_contiguous() {
            return Err(PyTypeError::new_err("the buffer must be writable and contiguous"));
        }
        if buffer.len_bytes() == 0 {
            return Ok(0);
        }
        // SAFETY: the memory stays in place while `buffer` exists. As with any `readinto`, the caller lets no other thread use it meanwhile.
        self.fill(py, offset, unsafe { std::slice::from_raw_parts_mut(buffer.buf_ptr().cast(), buffer.len_bytes()) })
    }

    /// Returns fewer than `length` bytes only at the end of the file.
    fn read<'py>(&self, py: Python<'py>, offset: u64, length: usize) -> PyResult<Bound<'py, PyBytes>> {
        // `PyBytes::new_with` would zero all the memory first, with the GIL held.
        // SAFETY: without a source the call makes an object of `length` bytes that are not initialised, or raises an exception.
        let bytes = unsafe {
            let made = pyo3::ffi::PyBytes_FromStringAndSize(std::ptr::null(), length.try_into()?);
            Bound::from_owned_ptr_or_err(py, made)?.cast_into_unchecked::<PyBytes>()
        };
        // SAFETY: the object has `length` bytes, and no other code knows it yet.
        let target = unsafe { std::slice::from_raw_parts_mut(pyo3::ffi::PyBytes_AsString(bytes.as_ptr()).cast(), length) };
        let filled = self.fill(py, offset, target)?;
        // SAFETY: `fill` has written these bytes.
        Ok(if filled == length { bytes } else { PyBytes::new(py, unsafe { target[..filled].assume_init_ref() }) })
    }

    /// Writes the beginning of `data` into the client's write buffer, and returns how many bytes that is.
    ///
    /// An interrupted write closes the file. Nobody knows which of its bytes the file has, so Python must not write its buffer again.
    fn write(&self, py: Python<'_>, offset: u64, data: PyBuffer<u8>) -> PyResult<usize> {
        if !data.is_c_contiguous() {
            return Err(PyTypeError::new_err("the data must be contiguous"));
        }
        let length = data.len_bytes().min(PIECE);
        if length > 0 {
            // SAFETY: the buffer has at least `length` bytes, which stay in place while `data` exists.
            let piece = unsafe { std::slice::from_raw_parts(data.buf_ptr().cast::<u8>(), length) }.to_vec();
            let (runtime, file) = self.get()?;
            let written = runtime.run(py, async move { file.write_at(offset, piece).await });
            let written = written.inspect_err(|_| drop(self.file.locked().take()))?;
            written.map_err(|error| error::of_call(&self.volume, &error))?;
        }
        Ok(length)
    }

    fn size(&self, py: Python<'_>) -> PyResult<u64> {
        self.call(py, |file| async move { Ok(file.metadata().await?.size) })
    }

    fn truncate(&self, py: Python<'_>, size: u64) -> PyResult<()> {
        self.call(py, |file| async move { file.set_len(size).await })
    }

    fn fsync(&self, py: Python<'_>) -> PyResult<()> {
        self.call(py, |file| async move { file.sync_all().await })
    }

    /// With `wait`, written data is durable when this returns. Otherwise the library closes the file in the background.
    /// A file that this process has inherited is left to its parent.
    fn close(&self, py: Python<'_>, wait: bool) -> PyResult<()> {
        let own = self.get();
        self.file.locked().take();
        match own {
            Ok((runtime, file)) if wait => runtime.run(py, file.close())?.map_err(|error| error::of_call(&self.volume, &error)),
            _ => Ok(()),
        }
    }
}
