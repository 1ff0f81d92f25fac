//! Progress bars. They are drawn on standard error, only on a terminal, and never under Kafka's names.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::context::{Context, Mode};

/// A bar for `total` of `unit`, which disappears when it is dropped. Print through [`ProgressBar::suspend`] meanwhile.
pub(crate) fn bar(context: &Context, total: u64, unit: &'static str) -> ProgressBar {
    if context.mode == Mode::Kafka {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{wide_bar} {human_pos}/{human_len} {msg}, {eta} left").expect("the template is valid");
    ProgressBar::new(total).with_style(style).with_message(unit).with_finish(ProgressFinish::AndClear)
}
