//! `farshore webdav VOLUME ADDRESS`: the volume as a WebDAV share.

use super::server::{Protocol, ServerArgs};
use crate::error::Done;

const LOGIN: [&str; 2] = ["WEBDAV_USER", "WEBDAV_PASSWORD"];
const WEBDAV: Protocol = Protocol { verb: "webdav", variables: LOGIN, variables_of_juicefs: LOGIN };

pub const HELP: &str = "\
Locks and properties are kept in the volume, so any number of servers agree, also in a mirror's region. There is no default login: \
$WEBDAV_USER and $WEBDAV_PASSWORD give one with the server's own rights, and --tokens gives more. See docs/access/WEBDAV.md.";

pub async fn run(args: ServerArgs) -> Done {
    args.run(WEBDAV, |_| Ok(()), farshore_webdav::serve).await
}
