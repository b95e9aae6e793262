//! Compares backpressure and retries with simple models.

use grey_health::{
    Backoff, BackoffOptions, Backpressure, BackpressureOptions, Chance, DelayShedder, Level, ShedOptions,
};
use proptest::prelude::*;

const LEVELS: [Level; 4] = [Level::Normal, Level::Warning, Level::Critical, Level::Blocked];

proptest! {
    #[test]
    fn pressure_levels_agree_with_stepwise_model(
        fills in prop::collection::vec(0u64..1_200, 1..100),
        hysteresis_permille in 0u64..300,
        warning_permille in 301u64..500,
        critical_permille in 500u64..800,
        blocked_permille in 801u64..=1_000,
    ) {
        let mut pressure = Backpressure::new(BackpressureOptions {
            warning_permille,
            critical_permille,
            blocked_permille,
            hysteresis_permille,
            ..BackpressureOptions::default()
        })
        .unwrap();
        let begins = [0, warning_permille, critical_permille, blocked_permille];
        let mut level = 0;
        for fill in fills {
            while level < 3 && fill >= begins[level + 1] {
                level += 1;
            }
            while level > 0 && fill < begins[level] - hysteresis_permille {
                level -= 1;
            }
            prop_assert_eq!(pressure.update(fill), LEVELS[level]);
        }
    }

    #[test]
    fn backoff_wait_exceeds_retry_after_by_at_most_its_ceiling(
        seed in any::<u64>(),
        first_ms in 1u64..1_000,
        longest_ms in 1_000u64..60_000,
        hints in prop::collection::vec(prop::option::of(0u64..100_000), 1..80),
    ) {
        let mut backoff = Backoff::new(BackoffOptions { first_ms, longest_ms }).unwrap();
        let mut again = backoff.clone();
        let (mut chance, mut same_chance) = (Chance::seeded(seed), Chance::seeded(seed));
        for (retry, hint) in hints.into_iter().enumerate() {
            let doubled = (0..retry).fold(u128::from(first_ms), |ceiling, _| ceiling * 2);
            let ceiling = doubled.min(u128::from(longest_ms)) as u64;
            let wait_ms = backoff.wait_ms(hint, &mut chance);
            prop_assert!((hint.unwrap_or(0)..=hint.unwrap_or(0) + ceiling).contains(&wait_ms));
            prop_assert_eq!(again.wait_ms(hint, &mut same_chance), wait_ms, "a seed replays");
        }
    }
}

proptest! {
    #[test]
    fn shedder_refuses_work_after_full_interval_of_delays_above_target(
        observations in prop::collection::vec((0u64..700, 0u64..120), 1..120),
        asked_after_ms in 0u64..700,
    ) {
        let options = ShedOptions { target_ms: 50, interval_ms: 500, longest_retry_after_ms: 1_000 };
        let mut shedder = DelayShedder::new(options).unwrap();
        let mut history: Vec<(u64, u64)> = Vec::new();
        let mut now_ms = 0;
        for (gap_ms, delay_ms) in observations {
            // Most observations are dense, and a few follow a gap.
            now_ms += if gap_ms < 600 { gap_ms / 10 } else { gap_ms };
            shedder.observe(delay_ms, now_ms);
            history.push((now_ms, delay_ms));
            for asked_ms in [now_ms, now_ms + asked_after_ms] {
                // Backwards from the query: every observation is above the target, and at most an interval before the
                // next one.
                let (mut after_ms, mut reached) = (asked_ms, false);
                for (at_ms, delay_ms) in history.iter().rev() {
                    if *delay_ms <= 50 || after_ms - at_ms > 500 {
                        break;
                    }
                    after_ms = *at_ms;
                    reached |= asked_ms - at_ms >= 500;
                }
                let expected = reached.then(|| delay_ms - 50);
                prop_assert_eq!(shedder.retry_after_ms(asked_ms), expected);
            }
        }
    }
}
