//! Progress bars as lines of text that fit a terminal.

use grey_client::Bar;
use unicode_width::UnicodeWidthStr;

use super::width::{padded, shortened};

/// The most bars at once, also in a high terminal.
const MAX_BARS: usize = 12;
const MAX_LABEL_WIDTH: usize = 24;
/// A bar shrinks to this width before its text is cut.
const MIN_BAR_WIDTH: usize = 6;
const MAX_BAR_WIDTH: usize = 24;

/// A line for each bar, and one for a footer. Of too many bars, those in progress are shown first, then the next ones.
pub fn bar_lines(bars: &[Bar], footer: &str, (columns, rows): (usize, usize)) -> Vec<String> {
    if rows < 2 && !footer.is_empty() {
        return vec![footer.to_owned()];
    }
    let mut shown: Vec<(usize, &Bar)> = bars.iter().enumerate().collect();
    shown.sort_by_key(|(_, bar)| (bar.done >= bar.total, bar.done == 0));
    let hidden = shown.split_off(rows.saturating_sub(3).clamp(1, MAX_BARS).min(bars.len()));
    shown.sort_by_key(|(place, _)| *place);
    let widest = |of: fn(&Bar) -> &str| shown.iter().map(|(_, bar)| of(bar).width()).max().unwrap_or(0);
    let label_width = widest(|bar| &bar.label).min(MAX_LABEL_WIDTH).min(columns / 4);
    let width =
        columns.saturating_sub(label_width + widest(|bar| &bar.text) + 5).clamp(MIN_BAR_WIDTH, MAX_BAR_WIDTH);
    let line = |(_, bar): &(usize, &Bar)| {
        // Rounding down keeps a bar from looking full before the work is done.
        let filled = u128::from(bar.done.min(bar.total)) * width as u128 / u128::from(bar.total.max(1));
        let filled = "#".repeat(usize::try_from(filled).unwrap_or(width));
        let label = padded(&shortened(&bar.label, label_width), label_width);
        format!("{label} [{filled:.<width$}] {}", bar.text)
    };
    let mut lines: Vec<String> = shown.iter().map(line).collect();
    if !hidden.is_empty() {
        let done = hidden.iter().filter(|(_, bar)| bar.done >= bar.total).count();
        lines.push(format!("and {} more, {done} of them done", hidden.len()));
    }
    lines.extend((!footer.is_empty()).then(|| footer.to_owned()));
    lines.truncate(rows.max(1));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bar(label: &str, done: u64) -> Bar {
        Bar { label: label.to_owned(), done, total: 100, text: format!("{done}/100") }
    }

    #[test]
    fn narrow_terminal_shortens_labels_and_bars_and_keeps_the_figures() {
        let lines = bar_lines(&[bar("fetch", 100), bar("a-very-long-name", 99)], "1 running", (28, 24));
        assert_eq!(lines, ["fetch   [#########] 100/100", "a-very… [########.] 99/100", "1 running"]);
    }

    #[test]
    fn low_terminal_shows_the_bars_in_progress_and_counts_the_others() {
        let bars = [bar("a", 100), bar("b", 0), bar("c", 0), bar("d", 50)];
        let expected = ["b [......] 0/100", "d [###...] 50/100", "and 2 more, 1 of them done"];
        assert_eq!(bar_lines(&bars, "", (18, 5)), expected);
        assert_eq!(bar_lines(&bars, "footer", (1, 1)), ["footer"]);
    }
}
