//! The demonstration. It uses real processes and buckets, and a real mount if the machine has FUSE, in a directory and on ports
//! of its own. It leaves nothing running.

mod handover;
mod processes;
mod steps;
mod tree;

use crate::error::{CliError, io_error};
use crate::measure::Stop;
use crate::output::{print, print_json};
use processes::DemoWorld;
use serde::Serialize;

/// One step and its result.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Step {
    pub name: &'static str,
    pub passed: bool,
    pub seconds: f64,
    /// The step's outcome, in a sentence.
    pub outcome: String,
    /// The figures behind the sentence.
    pub figures: serde_json::Map<String, serde_json::Value>,
}

/// `demo --json`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Verdict {
    pub passed: bool,
    pub fuse: bool,
    pub seconds: f64,
    pub steps: Vec<Step>,
}

/// Runs all steps, unless `stop` ends them early. Returns whether every one passed.
pub fn run(json: bool, keep: bool, stop: Stop) -> Result<bool, CliError> {
    let began = std::time::Instant::now();
    let mut world = DemoWorld::set(json, keep, stop.clone())?;
    if !json {
        print(&format!("A deployment of two regions, in {}\n", world.dir().display()));
        if !world.fuse {
            print("This machine has no usable FUSE (/dev/fuse): files go in and out by `farshore cp`, without a mount.\n");
        }
    }
    let mut verdict = Verdict { fuse: world.fuse, ..Verdict::default() };
    for (name, act) in steps::STEPS {
        let start = std::time::Instant::now();
        let mut step = Step { name, ..Step::default() };
        match act(&mut world, &mut step) {
            Ok(outcome) => {
                step.passed = true;
                step.outcome = outcome;
            }
            Err(error) => step.outcome = error.to_string(),
        }
        step.seconds = start.elapsed().as_secs_f64();
        if !json {
            let mark = if step.passed { "ok  " } else { "FAIL" };
            print(&format!("{mark} {:5.1} s  {name}: {}\n", step.seconds, step.outcome));
        }
        let passed = step.passed;
        verdict.steps.push(step);
        if !passed {
            if !stop.is_asked() {
                world.show_logs();
            }
            break;
        }
    }
    let ended = world.remove();
    verdict.passed = ended.is_ok() && verdict.steps.len() == steps::STEPS.len() && verdict.steps.iter().all(|step| step.passed);
    verdict.seconds = began.elapsed().as_secs_f64();
    if json {
        print_json(&verdict);
    } else {
        let word = if verdict.passed { "PASSED" } else { "FAILED" };
        print(&format!("{word} in {:.1} s; nothing is left running\n", verdict.seconds));
    }
    ended.map_err(|error| io_error("stop the demonstration in", world.dir(), &error))?;
    Ok(verdict.passed)
}
