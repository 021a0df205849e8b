//! What the beginning of a dump says about its volume, so that a deployment can be made for it before the load.

use crate::error::{Result, malformed, of_export};
use crate::input::{Head, Kind, unpacked};
use crate::juicefs::{self, Setting};
use crate::load::LoadOptions;
use crate::target;
use farshore_control::Context;
use farshore_control::volumes::Storage;
use farshore_meta::ExportReader;
use farshore_types::Keyring;
use farshore_types::topology::Topology;

pub struct Origin {
    head: Head,
    /// The bucket of a volume of JuiceFS, without keys, and over how many buckets it is spread.
    pub storage: Option<(Storage, Option<u32>)>,
}

impl Origin {
    /// Reads only the dump's settings, and refuses what a load would refuse for them.
    pub fn of(options: &LoadOptions, context: &Context) -> Result<Origin> {
        let json = match unpacked(&options.dump, context)? {
            (Kind::Json, input) => juicefs::settings_in_json(input)?,
            (Kind::Binary, input) => juicefs::settings_in_binary(input)?,
            (Kind::Farshore, input) => {
                let (_, head) = ExportReader::begin(input).map_err(of_export)?;
                return Ok(Origin { head: Head::Farshore(Box::new(head)), storage: None });
            }
        };
        let text = |key: &str| json[key].as_str().unwrap_or_default().to_owned();
        let storage = Storage { kind: Some(text("Storage")), bucket: text("Bucket"), keys: None };
        let shards = json["Shards"].as_u64().and_then(|count| u32::try_from(count).ok()).filter(|count| *count > 1);
        let setting = serde_json::from_value::<Setting>(json).map_err(malformed)?.checked()?;
        setting.check_stopped(options.is_stopped)?;
        Ok(Origin { head: Head::JuiceFs(setting), storage: Some((storage, shards)) })
    }

    /// A new deployment's topology with the settings of the dumped volume, and the keyring with which that volume must begin.
    pub fn declared(&self, topology: &Topology, options: &LoadOptions) -> Result<(Topology, Option<Keyring>)> {
        if let (Head::JuiceFs(setting), [region]) = (&self.head, topology.regions()) {
            setting.check_bucket(region)?;
        }
        target::founding(topology, options, &self.head)
    }
}
