//! The optional kinds of buckets, for the program and the two shared libraries (decision 0082).

/// Lets this process open each kind of bucket whose cargo feature is on.
pub fn register() {
    #[cfg(feature = "azure")]
    farshore_azure::register();
    #[cfg(feature = "google")]
    farshore_google::register();
    #[cfg(feature = "opendal")]
    farshore_opendal::register();
}
