//! The user's limits on the traffic with the buckets. At one byte a second the first block passes, and the next waits for hours.

use crate::server::BLOCK;
use crate::world::*;
use farshore_client::Volume;
use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;
use tokio::time::timeout;

/// How long a test watches that something does not happen.
const MOMENT: Duration = Duration::from_millis(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_27_uploads_keep_to_their_number_and_their_rate() {
    for most in [NonZeroU32::new(1), None] {
        let world = World::start().await;
        let mut config = world.config("us-east");
        (config.limits.uploads, config.limits.upload_rate) = (most, NonZeroU64::new(1));
        let volume = Volume::connect(config).await.unwrap();
        let file = create(&volume, "file").await;
        volume.write(&file, 0, pattern(1, 8 * BLOCK as usize).into()).await.unwrap();
        let begun = || volume.counters().bucket_puts();
        until("the first upload to end and the next ones to begin", || begun() >= if most.is_some() { 2 } else { 3 }).await;
        assert!(timeout(MOMENT, volume.flush(&file)).await.is_err());
        assert!(most.is_none() || begun() == 2, "{} uploads have begun", begun());
        assert!(world.blocks("us-east").await.len() <= 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn law_27_downloads_keep_to_their_rate_and_do_not_slow_uploads() {
    let world = World::start().await;
    let mut config = world.config("us-east");
    config.limits.download_rate = NonZeroU64::new(1);
    let limited = Volume::connect(config).await.unwrap();
    let (free, data) = (world.client("us-east").await, pattern(2, 4 * BLOCK as usize));
    write_all(&limited, "theirs", &data).await;
    assert_eq!(read_all(&free, "theirs").await, data);
    write_all(&free, "first", &data[..BLOCK as usize]).await;
    write_all(&free, "second", &data).await;
    assert_eq!(read_all(&limited, "first").await, data[..BLOCK as usize]);
    assert!(timeout(MOMENT, read_all(&limited, "second")).await.is_err());
}
