//! Traces of the consensus protocol.

use grey_sim::{Fault, Options, trace_protocol};

#[test]
fn trace_has_every_kind_of_step_and_repeats_exactly() {
    let options = Options {
        seconds: 5,
        workers: 4,
        faults: Some([Fault::Crash, Fault::Loss].into()),
        ..Options::new(1)
    };
    let (outcome, trace) = trace_protocol(&options).unwrap();
    assert_eq!(outcome.broken, None);
    for step in ["start", "turn", "write", "store", "apply", "ask", "answer"] {
        assert!(trace.contains(&format!("\"step\":\"{step}\"")), "no {step}");
    }
    let again = trace_protocol(&options).unwrap();
    assert_eq!((again.0.trace_hash, again.1 == trace), (outcome.trace_hash, true));
}
