//! An axis of a plot: linear, logarithmic, or with a place for each text. Places go from 0 to 1.

use grey_io::escapes::plain;
use std::collections::BTreeMap;

use crate::text::shortened;

/// Positive values get a logarithmic axis if the highest is this many times the lowest.
const LOGARITHMIC_RATIO: f64 = 100.0;
/// The most intervals between labelled numbers. More would overlap on a phone.
const MAX_INTERVALS: f64 = 5.0;
/// The most texts with a label, and the most letters of a label.
const MAX_LABELS: usize = 12;
const LABEL_LETTERS: usize = 13;
/// The free part at each end of an axis of numbers.
const MARGIN: f64 = 0.05;

pub(super) enum Axis<'a> {
    Linear {
        low: f64,
        high: f64,
    },
    /// The bounds are exponents of 10.
    Logarithmic {
        low: f64,
        high: f64,
    },
    /// The position of each text, in the order in which the runs have them.
    Texts(BTreeMap<&'a str, usize>),
}

/// The value of a cell, unless it is NaN, infinite or no number.
pub(super) fn finite(cell: &str) -> Option<f64> {
    cell.parse().ok().filter(|number: &f64| number.is_finite())
}

/// The place of a number between 2 bounds.
fn between(number: f64, low: f64, high: f64) -> f64 {
    // The difference of halves cannot overflow.
    let range = high / 2.0 - low / 2.0;
    if range <= 0.0 {
        return 0.5;
    }
    MARGIN + (1.0 - 2.0 * MARGIN) * ((number / 2.0 - low / 2.0) / range)
}

/// A whole number times a power of 10. Unlike a product, which makes 0.30000000000000004 of 3 times 0.1, it has no error.
fn decimal(whole: f64, exponent: f64) -> f64 {
    // Adding 0 turns -0 into 0.
    format!("{}e{exponent}", whole + 0.0).parse().unwrap_or(f64::NAN)
}

fn label(number: f64) -> String {
    if number == 0.0 || (1e-3..1e5).contains(&number.abs()) {
        number.to_string()
    } else {
        format!("{number:e}")
    }
}

/// The multiples of 1, 2 or 5 times a power of 10 between 2 bounds. They are at least `least_step` apart.
fn round_numbers(low: f64, high: f64, least_step: f64) -> Vec<f64> {
    // An axis without a finite value has its bounds the wrong way round.
    if low > high {
        return Vec::new();
    }
    let wanted = (high / MAX_INTERVALS - low / MAX_INTERVALS).max(least_step);
    if wanted <= 0.0 {
        return vec![low];
    }
    let exponent = wanted.log10().floor();
    let factor =
        [1.0, 2.0, 5.0].into_iter().find(|factor| decimal(*factor, exponent) >= wanted).unwrap_or(10.0);
    // One step earlier, because the division may round up.
    let first = (low / decimal(factor, exponent)).floor() - 1.0;
    let mut numbers = Vec::new();
    for steps in 0..10 {
        let number = decimal((first + f64::from(steps)) * factor, exponent);
        if (low..=high).contains(&number) && numbers.last() != Some(&number) {
            numbers.push(number);
        }
    }
    numbers
}

impl<'a> Axis<'a> {
    /// The axis for these cells. In a numeric column, those that are not finite have no place.
    pub(super) fn new(cells: impl Iterator<Item = &'a str>, is_numeric: bool) -> Axis<'a> {
        if !is_numeric {
            let mut positions = BTreeMap::new();
            for text in cells {
                let next = positions.len();
                positions.entry(text).or_insert(next);
            }
            return Axis::Texts(positions);
        }
        let mut low = f64::INFINITY;
        let mut high = f64::NEG_INFINITY;
        for number in cells.filter_map(finite) {
            low = low.min(number);
            high = high.max(number);
        }
        // The ratio of 0.1 and 0.001 may fall short by a rounding error.
        if low > 0.0 && high / low > LOGARITHMIC_RATIO - 1e-9 {
            return Axis::Logarithmic { low: low.log10(), high: high.log10() };
        }
        Axis::Linear { low, high }
    }

    pub(super) fn place(&self, cell: &str) -> Option<f64> {
        Some(match self {
            Axis::Linear { low, high } => between(finite(cell)?, *low, *high),
            Axis::Logarithmic { low, high } => between(finite(cell)?.log10(), *low, *high),
            Axis::Texts(positions) => (*positions.get(cell)? as f64 + 0.5) / positions.len() as f64,
        })
    }

    /// The places that have a label, lowest first.
    pub(super) fn ticks(&self) -> Vec<(f64, String)> {
        let mut ticks = Vec::new();
        match self {
            Axis::Linear { low, high } => {
                for number in round_numbers(*low, *high, 0.0) {
                    ticks.push((between(number, *low, *high), label(number)));
                }
            }
            Axis::Logarithmic { low, high } => {
                for exponent in round_numbers(*low, *high, 1.0) {
                    ticks.push((between(exponent, *low, *high), label(decimal(1.0, exponent))));
                }
            }
            Axis::Texts(positions) => {
                let step = positions.len().div_ceil(MAX_LABELS);
                for (text, position) in positions {
                    if position % step == 0 {
                        ticks.extend(
                            self.place(text).map(|place| (place, shortened(&plain(text), LABEL_LETTERS))),
                        );
                    }
                }
                ticks.sort_by(|one, other| one.0.total_cmp(&other.0));
            }
        }
        ticks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_has_round_labels_and_a_place_for_each_finite_value() {
        for (cells, expected) in [
            ("0.1 0.35 NaN", "0.1 0.15 0.2 0.25 0.3 0.35"),
            ("-1 1", "-1 -0.5 0 0.5 1"),
            ("0.91231 0.91234", "0.91231 0.91232 0.91233 0.91234"),
            ("0.001 0.1 Infinity", "0.001 0.01 0.1"),
            ("1e-12 1e-3", "1e-12 1e-10 1e-8 1e-6 1e-4"),
            ("0 1000", "0 200 400 600 800 1000"),
            ("7 7", "7"),
            ("-1.7e308 1.7e308", "-1e308 0 1e308"),
        ] {
            let axis = Axis::new(cells.split(' '), true);
            let labels = Vec::from_iter(axis.ticks().into_iter().map(|(_, label)| label));
            assert_eq!(labels.join(" "), expected, "{cells}");
            for cell in cells.split(' ') {
                let is_inside = axis.place(cell).is_some_and(|place| (0.0..=1.0).contains(&place));
                assert_eq!(is_inside, finite(cell).is_some(), "{cell} of {cells}");
            }
        }
    }

    #[test]
    fn texts_keep_their_order_and_many_have_few_labels() {
        let axis = Axis::new(["sgd", "adam", "sgd"].into_iter(), false);
        assert_eq!(axis.ticks(), [(0.25, "sgd".to_owned()), (0.75, "adam".to_owned())]);
        let many = Vec::from_iter((0..1_000).map(|number| format!("t{number}")));
        assert_eq!(Axis::new(many.iter().map(String::as_str), false).ticks().len(), MAX_LABELS);
    }
}
