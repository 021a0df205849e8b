//! `farshore mdtest`: metadata operations per second, in the table that users of mdtest know.

use crate::error::{Done, EXIT_DONE};
use crate::measure::tree::{Shape, Tree};
use crate::measure::{TargetArgs, run as measure, table};
use crate::output::{print, print_json};
use farshore_types::counted;
use serde_json::json;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    shape: Shape,
}

pub async fn run(args: Args) -> Done {
    let Args { target, shape } = args;
    shape.check(target.threads)?;
    let rates = measure(&target, Tree(shape.clone())).await?;
    if target.json {
        let mut about = target.describe();
        about["shape"] = json!(shape);
        print_json(&json!({ "load": about, "operations": table::mdtest_json(&rates) }));
    } else {
        let tree = shape.tree().unwrap_or(0);
        print(&format!(
            "{}, {}, {} and {} of {}\n\n",
            counted(target.threads, "thread"),
            counted(tree, "directory"),
            counted(tree * shape.files * target.threads, "directory"),
            counted(tree * shape.files * target.threads, "file"),
            counted(shape.write, "byte"),
        ));
        print(&table::mdtest(&rates, shape.iterations));
    }
    Ok(EXIT_DONE)
}
