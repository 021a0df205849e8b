//! How the objects of one region are spread over buckets and names, for services that limit the requests to one of them.

use crate::OptionError;

/// Most buckets of one region, inclusive.
pub const MAX_SHARDS: u16 = 256;

/// The options `shards` and `hash_prefix` of a bucket's URL. Unlike other options, they decide where each object is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketLayout {
    /// The number of buckets. With more than one, `%d` in the URL stands for a bucket's number, from 0.
    pub shards: u16,
    /// Whether a hash is part of each object's name.
    pub hash_prefix: bool,
}

impl BucketLayout {
    /// One bucket with plain names.
    pub const PLAIN: BucketLayout = BucketLayout { shards: 1, hash_prefix: false };
    /// What stands for the number of a shard in a URL.
    pub const NUMBER: &'static str = "%d";

    pub(crate) fn has_option(name: &str) -> bool {
        matches!(name, "shards" | "hash_prefix")
    }

    /// Sets one option from its text. `location` is the URL without its scheme and options.
    pub(crate) fn set(&mut self, name: &str, value: &str, location: &str) -> Result<(), OptionError> {
        let takes = |takes| OptionError::Value { takes };
        if name == "hash_prefix" {
            let is_on = value.parse().map_err(|_| takes("true or false"))?;
            return if std::mem::replace(&mut self.hash_prefix, is_on) { Err(OptionError::Twice) } else { Ok(()) };
        }
        let shards = value.parse().ok().filter(|shards| (2..=MAX_SHARDS).contains(shards));
        let shards = shards.filter(|_| location.contains(BucketLayout::NUMBER));
        let shards = shards.ok_or(takes("a number from 2 to 256, with %d in the URL for the number of each bucket"))?;
        if std::mem::replace(&mut self.shards, shards) > 1 { Err(OptionError::Twice) } else { Ok(()) }
    }

    /// Its options as a URL has them, each as `NAME=VALUE`.
    pub fn options(self) -> impl Iterator<Item = String> {
        let shards = (self.shards > 1).then(|| format!("shards={}", self.shards));
        shards.into_iter().chain(self.hash_prefix.then(|| "hash_prefix=true".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use crate::BucketUrl;

    fn url(text: &str) -> BucketUrl {
        BucketUrl::parse(text).unwrap()
    }

    #[test]
    fn a_url_with_a_layout_comes_back_from_its_text_and_names_its_shards() {
        for text in
            ["s3://data-%d/a?region=x&shards=2&hash_prefix=true", "file:///disk%d/data?shards=3", "gs://data?hash_prefix=true"]
        {
            assert_eq!(url(text).to_string(), text);
        }
        assert_eq!(
            url("s3://data-%d/a?shards=2&region=x").shards(),
            [url("s3://data-0/a?region=x"), url("s3://data-1/a?region=x")]
        );
        assert_eq!(url("file:///a%d?hash_prefix=true").shards(), [url("file:///a%d")], "without shards it is a name");
        assert_eq!(url("s3://data-%d?shards=2").below("a").unwrap(), url("s3://data-%d/a?shards=2"));
    }

    #[test]
    fn another_layout_is_another_location() {
        let two = url("s3://data-%d?shards=2");
        assert!(two.has_location_of(&url("s3://data-%d?in_flight=8&shards=2")));
        for other in ["s3://data-%d?shards=3", "s3://data-%d?shards=2&hash_prefix=true", "s3://data-0"] {
            assert!(!two.has_location_of(&url(other)), "{other}");
        }
    }

    #[test]
    fn a_layout_that_cannot_work_is_refused() {
        let options = ["shards=1", "shards=257", "shards=x", "shards=2&shards=2", "hash_prefix=yes"];
        for text in options.map(|option| format!("s3://data-%d?{option}")).into_iter().chain(["s3://data?shards=2".to_owned()]) {
            assert!(BucketUrl::parse(&text).is_err(), "{text}");
        }
    }
}
