//! The progress of a phase on stderr: a bar on a terminal, and lines elsewhere.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;

use crate::failure::CommandFailure;
use crate::output::print_line;

/// Time between two lines, which keeps the log of an import of a day below 10,000 lines.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Prints a line on stdout unless this process has printed it before. A follower reads its plan many times.
pub fn print_once(line: &str) -> Result<(), CommandFailure> {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let is_new = PRINTED.lock().insert(line.to_owned());
    if is_new { print_line(line) } else { Ok(()) }
}

/// Prints a line on stderr. A closed stderr is no reason to end an import.
pub fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Runs the work of a phase, which counts up to `length` on the bar that it gets.
pub async fn shown<T>(verb: &str, length: u64, unit: &str, work: impl AsyncFnOnce(&ProgressBar) -> T) -> T {
    let template = format!("{verb:<8} [{{bar:30}}] {{human_pos}} of {{human_len}} {unit}, {{eta}} left");
    let style = ProgressStyle::with_template(&template).unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::new(length).with_style(style);
    let show = || {
        if std::io::stderr().is_terminal() {
            bar.tick();
        } else if length > 0 {
            report(&format!("{verb}: {} of {length} {unit}", bar.position()));
        }
    };
    let mut work = std::pin::pin!(work(&bar));
    loop {
        let result = tokio::time::timeout(LINE_INTERVAL, &mut work).await;
        show();
        if let Ok(result) = result {
            bar.finish_and_clear();
            return result;
        }
    }
}
