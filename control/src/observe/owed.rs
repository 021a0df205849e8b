//! Lists more owed blocks, with their files, than one answer of a node takes.

use super::Observer;
use crate::caller::named;
use farshore_macros::boxed;
use farshore_types::topology::RegionSpec;
use farshore_wire::admin::{AdminCall, OWED_MAX, OwedCursor};
use farshore_wire::admin_client::AdminError;
use farshore_wire::view::{OwedBlock, ReplicationView};

impl Observer {
    /// Lists the view's owed blocks again page by page, if a node has cut them off below `limit` lines. `region` is as a call names it.
    #[boxed]
    pub(super) async fn list_owed(
        &self,
        view: &mut ReplicationView,
        (keeper, region): (&RegionSpec, Option<String>),
        limit: usize,
    ) -> Result<(), AdminError> {
        if !view.more || limit <= OWED_MAX {
            return Ok(());
        }
        let (zones, mut names, mut lines) = (self.zones(keeper).await?, self.path_names(keeper), vec![]);
        for &zone in &zones {
            let mut page = Some(OwedCursor::default());
            while let Some(from) = page.filter(|_| lines.len() <= limit) {
                let (mut blocks, next): (Vec<OwedBlock>, _) =
                    match self.ask_in(zone, keeper, &AdminCall::Owed { region: region.clone(), from }).await {
                        Err(error) if error.is_unknown_call() => return Ok(()),
                        answer => answer.map_err(|error| named(zone, error))?.try_into()?,
                    };
                page = next;
                if zones.len() > 1 {
                    let paths = Vec::from_iter(blocks.iter_mut().flat_map(|block| &mut block.path));
                    names.learn_tops(zone, paths.iter().map(|path| path.as_bytes()).collect()).await;
                    for path in paths {
                        *path = names.of_text(zone, path).await;
                    }
                }
                lines.append(&mut blocks);
            }
        }
        lines.extend(view.owed.drain(..).filter(|block| block.class == "repair"));
        view.more = lines.len() > limit;
        lines.truncate(limit);
        view.owed = lines;
        Ok(())
    }
}
