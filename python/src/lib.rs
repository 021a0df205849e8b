//! The extension module `farshore._native`: the client library's calls, as blocking functions of Python.
//!
//! The package in `python/farshore` builds an fsspec file system on it, and `_native.pyi` there declares what this crate exports.
//! Every call waits without the GIL and lets signal handlers run ([`runtime`]). No thread of the library ever enters Python.

mod connection;
mod error;
mod file;
mod gate;
mod runtime;

use pyo3::prelude::*;
use tracing_subscriber::EnvFilter;

#[pymodule(name = "_native", gil_used = true)]
fn native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    farshore_sdks::register();
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("farshore=warn"));
    // It fails only if the module is imported a second time, and then the first subscriber stays.
    drop(tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).try_init());

    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    module.add_class::<connection::Attributes>()?;
    module.add_class::<connection::Connection>()?;
    module.add_class::<file::Handle>()?;
    module.add_function(wrap_pyfunction!(runtime::pause, module)?)?;
    module.add_function(wrap_pyfunction!(runtime::resume, module)?)
}
