//! Events that follow one file's name beside the tenants' load.

use super::commands::switch_over;
use super::run::Stage;
use crate::zones::carries::write_large_directory;
use std::fs;
use std::io::Write;

/// An open file goes back and forth between the root and a directory that is too large to visit it, perhaps through a switchover.
pub fn carry_file(stage: &mut Stage) {
    let (site, name, zone) = (stage.site, stage.site.fresh("large"), 1 + stage.random.below(2));
    write_large_directory(&site.world.scratch(&name));
    site.run(&format!("zone pin demo:/{name} --to {zone}"));
    site.run(&format!("cp -r {name} demo:/"));
    let mount = site.inspect();
    let (mut from, mut to) = (mount.join(format!("{name}.carried")), mount.join(&name).join("carried"));
    let mut file = fs::File::create(&from).unwrap();
    for length in 1..=6 {
        file.write_all(b"x").unwrap();
        if length == 3 && stage.chance(5) {
            switch_over(stage);
        }
        fs::rename(&from, &to).unwrap();
        if from.exists() || fs::read(&to).unwrap().len() != length {
            site.find("a carried file has kept its old name, or has lost bytes");
        }
        (from, to) = (to, from);
    }
}

pub fn search_trash(stage: &mut Stage) {
    let (site, name, mount) = (stage.site, stage.site.fresh("searched"), stage.site.inspect());
    super::client::shell(
        mount.path(),
        &format!("mkdir -p {name}/a {name}/b; touch {name}/a/f {name}/b/f; rm -r {name}/a {name}/b/f"),
    )
    .unwrap();
    let listed = site.json(&format!("trash list demo:/{name}/a"));
    let mut paths = Vec::from_iter(listed["entries"].as_array().unwrap().iter().map(|entry| entry["path"].as_str().unwrap()));
    paths.sort();
    if paths != [format!("/{name}/a"), format!("/{name}/a/f")] {
        site.find(format_args!("the trash of one path has {paths:?}"));
    }
}
