//! Checks that the archive of a cluster is whole, without a cluster.

use futures::{FutureExt, StreamExt, stream};
use meridian_proto::Rejection;
use meridian_proto::archive::StepName;
use meridian_store::{ArchiveFiles, VerifyDepth};

/// Steps that are checked at a time.
const STEPS_AT_ONCE: usize = 8;

pub struct ArchiveReport {
    /// In the order of their numbers.
    pub steps: Vec<StepName>,
    /// A sentence for each step that is missing or damaged.
    pub flaws: Vec<String>,
}

pub async fn verify_archive(files: &ArchiveFiles, depth: VerifyDepth) -> Result<ArchiveReport, Rejection> {
    let steps = files.steps().await?;
    let is_listed = |number: u64, nonce: u64| {
        let from = &steps[steps.partition_point(|step| step.number < number)..];
        from.iter().take_while(|step| step.number == number).any(|step| step.nonce == nonce)
    };
    let lowest = steps.first().map_or(0, |step| step.number);
    let orphans = steps
        .iter()
        .filter(|step| step.number > lowest && step.parent != 0 && !is_listed(step.number - 1, step.parent));
    let mut flaws: Vec<_> = orphans.map(|step| format!("step {} is missing", step.number - 1)).collect();
    let checks: Vec<_> = steps.iter().map(|step| check_step(files, step, depth).boxed()).collect();
    let checked: Vec<_> = stream::iter(checks).buffered(STEPS_AT_ONCE).collect().await;
    flaws.extend(checked.into_iter().filter_map(|checked| Some(checked.err()?.to_string())));
    Ok(ArchiveReport { steps, flaws })
}

async fn check_step(files: &ArchiveFiles, step: &StepName, depth: VerifyDepth) -> Result<(), Rejection> {
    let descriptor = files.descriptor(step).await?;
    // A checkpoint is checked with the step that has written it.
    let checkpoint = descriptor.checkpoint.filter(|checkpoint| checkpoint.number == step.number);
    for object in descriptor.objects.into_iter().filter_map(|object| object.object).chain(checkpoint) {
        files.check(&object, depth).await?;
    }
    Ok(())
}
