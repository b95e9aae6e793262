//! Checks linearizability: each operation must appear to happen at one moment between its request and its answer.
//!
//! This is the search of Wing and Gong ("Testing and verifying concurrent objects", 1993) with Lowe's cache of visited
//! configurations ("Testing for linearizability", 2017). An operation without an answer may happen at any time after
//! its request, or never. A limit of steps keeps the search short and deterministic; beyond it the verdict is unknown.

use std::collections::BTreeSet;

/// An operation on an object.
pub trait Model {
    /// The state of the object.
    type State: Clone + Ord;

    /// The state after the operation; `None` if its answer is impossible in the state before.
    fn step(&self, before: &Self::State) -> Option<Self::State>;
}

/// An operation with the positions of its request and its answer in the history.
#[derive(Debug, Clone)]
pub struct Call<O> {
    /// Position of the request.
    pub asked: u64,
    /// Position of the answer, if there is one.
    pub answered: Option<u64>,
    /// The operation, with its answer.
    pub operation: O,
}

/// The result of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The search found a valid order.
    Linearizable,
    /// No valid order exists.
    NotLinearizable,
    /// The search reached its limit of steps.
    Unknown,
}

/// Searches for a valid order of the calls, from the state `initial`, in at most `most_steps` steps.
pub fn check<O: Model>(initial: &O::State, calls: &[Call<O>], most_steps: u32) -> Verdict {
    let words = calls.len().div_ceil(64);
    let has =
        |done: &[u64], call: usize| done.get(call / 64).is_some_and(|word| word >> (call % 64) & 1 == 1);
    let mut seen = BTreeSet::new();
    let mut open = vec![(vec![0u64; words], initial.clone())];
    let mut steps = 0;
    while let Some((done, state)) = open.pop() {
        let left = || calls.iter().enumerate().filter(|(call, _)| !has(&done, *call));
        // A request after another call's answer must come later in the order.
        let Some(first_answer) = left().filter_map(|(_, call)| call.answered).min() else {
            return Verdict::Linearizable;
        };
        let mut next: Vec<(u64, usize)> = left()
            .filter(|(_, call)| call.asked < first_answer)
            .map(|(place, call)| (call.answered.unwrap_or(u64::MAX), place))
            .collect();
        // The stack's last entry is tried first: the call that was answered first.
        next.sort_unstable_by(|one, other| other.cmp(one));
        for (_, place) in next {
            steps += 1;
            if steps > most_steps {
                return Verdict::Unknown;
            }
            let Some(after) = calls.get(place).and_then(|call| call.operation.step(&state)) else { continue };
            let mut done = done.clone();
            done.get_mut(place / 64).into_iter().for_each(|word| *word |= 1 << (place % 64));
            if seen.insert((done.clone(), after.clone())) {
                open.push((done, after));
            }
        }
    }
    Verdict::NotLinearizable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Clone)]
    enum Register {
        Write(u8),
        Read(u8),
    }

    impl Model for Register {
        type State = u8;

        fn step(&self, before: &u8) -> Option<u8> {
            match self {
                Register::Write(value) => Some(*value),
                Register::Read(value) => (value == before).then_some(*before),
            }
        }
    }

    use Register::{Read, Write};

    fn verdict(calls: &[(u64, u64, Register)]) -> Verdict {
        let calls: Vec<Call<Register>> = calls
            .iter()
            .map(|(asked, answered, operation)| Call {
                asked: *asked,
                answered: (*answered > 0).then_some(*answered),
                operation: operation.clone(),
            })
            .collect();
        check(&0, &calls, 10_000)
    }

    #[test]
    fn a_read_sees_the_write_that_was_answered_before_it() {
        assert_eq!(verdict(&[(1, 2, Write(5)), (3, 4, Read(5))]), Verdict::Linearizable);
        assert_eq!(verdict(&[(1, 2, Write(5)), (3, 4, Read(0))]), Verdict::NotLinearizable);
    }

    #[test]
    fn concurrent_operations_may_take_effect_in_any_single_order() {
        let write = (1, 10, Write(5));
        assert_eq!(verdict(&[write.clone(), (2, 3, Read(0)), (4, 5, Read(5))]), Verdict::Linearizable);
        assert_eq!(verdict(&[write, (2, 3, Read(5)), (4, 5, Read(0))]), Verdict::NotLinearizable);
    }

    #[test]
    fn unanswered_operation_may_take_effect_later_or_never() {
        let lost = (1, 0, Write(5));
        for seen in [vec![(8, 9, Read(5))], vec![(8, 9, Read(0))], vec![(2, 3, Read(0)), (8, 9, Read(5))]] {
            let calls: Vec<_> = std::iter::once(lost.clone()).chain(seen).collect();
            assert_eq!(verdict(&calls), Verdict::Linearizable);
        }
        assert_eq!(verdict(&[lost.clone(), (2, 3, Read(5)), (4, 5, Read(0))]), Verdict::NotLinearizable);
        // It cannot happen before its request.
        assert_eq!(verdict(&[(1, 2, Read(5)), (3, 0, Write(5))]), Verdict::NotLinearizable);
    }

    #[test]
    fn search_beyond_step_limit_gives_unknown_verdict() {
        let writes = (0..20).map(|number| Call { asked: 1, answered: Some(100), operation: Write(number) });
        let read = Call { asked: 200, answered: Some(201), operation: Read(99) };
        let calls: Vec<Call<Register>> = writes.chain([read]).collect();
        assert_eq!(check(&0, &calls, 1_000), Verdict::Unknown);
    }
}
