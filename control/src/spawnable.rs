//! A program can spawn every operation as a task. The compiler makes this check, so the closures are never called.

use crate::Deployment;
use crate::apply::ApplyOptions;
use crate::audit::AuditReader;
use crate::backup::{Launcher, RestoreOptions};
use crate::doctor::{DoctorOptions, Preflight};
use crate::handover::{
    DismissOptions, FailbackOptions, FailoverOptions, FenceOptions, ManifestOptions, Outputs, SwitchoverOptions,
};
use crate::heal::Heal;
use crate::members::RecoverOptions;
use crate::plan::PlanOptions;
use crate::regions::RegionRequest;
use crate::token::TokenOptions;
use crate::upgrade::Upgrade;

fn is_send(_: impl Send) {}

#[test]
fn every_operation_can_be_spawned() {
    let _ = |it: &Deployment, request: &RegionRequest| {
        is_send((it.plan(&PlanOptions::default()), it.apply(&ApplyOptions::default())));
        is_send((it.preview_region_change(request), it.change_region(request), it.mirrors(None)));
        is_send((it.volume_record(), it.set_write_bucket("a", "b"), it.create_volume("v", Preflight::Run)));
        is_send((it.add_node("a"), it.remove_node("a"), it.replace_node("a", "b"), it.restart_nodes(None)));
        is_send((it.add_standby_nodes(&[]), it.node_log("a", 1)));
        is_send((it.add_volume(&Default::default()), it.destroy_volume(&Default::default())));
        is_send(it.failover_all(&FailoverOptions::new("a"), false));
        is_send((it.keys(None), it.rotate_key(None, &crate::keys::KeyFile::new("k"), false)));
        is_send(it.recover(&RecoverOptions::default()));
    };
    let _ = |it: &Deployment, plan: &crate::apply::ZonesChange| {
        is_send((it.list_zones(None), it.plan_zones(None, None), it.add_zones(plan)));
    };
    let _ = |it: &Deployment, upgrade: &mut Upgrade| {
        is_send((it.plan_upgrade(None), it.upgrade(upgrade, false)));
    };
    let _ = |it: &Deployment, failover: &FailoverOptions, manifest: &ManifestOptions| {
        is_send((it.switchover(&SwitchoverOptions::new("a")), it.failback(&FailbackOptions::new("a"))));
        is_send((it.failover(failover), it.preview_failover(failover), it.fence(&FenceOptions::default())));
        is_send((it.losses(manifest), it.export_losses(manifest, &Outputs::default())));
        is_send(it.dismiss_losses(&DismissOptions::default()));
    };
    let _ = |it: &Deployment, filter: &crate::trash::TrashFilter| {
        is_send((it.trash(filter, 0), it.restore_trash(filter), it.empty_trash(None), it.set_trash_days(None, 1)));
        is_send((it.packing(None), it.plan_packing(None, true), it.packs(None)));
        is_send((it.restore_all_trash(filter), it.empty_own_trash(None), it.is_operator(None), it.wait_for_journals(None, "a")));
    };
    let _ = |it: &Deployment, doctor: &DoctorOptions, heal: &mut Heal, audit: &mut AuditReader| {
        is_send((it.doctor(doctor), it.examine_machine("a"), it.begin_heal(None), heal.run(false), audit.next()));
        is_send((it.fsck(&crate::check::FsckOptions::default()), it.gc(None, false)));
    };
    let _ = |it: &Deployment, restore: &RestoreOptions, launcher: &dyn Launcher, token: &TokenOptions| {
        is_send((it.backups(None), it.restore(restore, launcher), it.restore_files(restore, launcher)));
        is_send((it.create_token(token), it.tokens(None, None), it.revoke_token("a", "b")));
    };
}
