//! Samples, votes, and verifications of large arrays.

use grey_core::{CheckBatch, ClearSuspicion, OpenDeferred, ResultFacts, Sampling, SetSampling, VerdictLeaf};

use super::*;

fn sampled_cluster(workers: u8, key: u8) -> State {
    let mut state = cluster(workers);
    let sampling = Some(Sampling { floor_ppm: 200_000, key: [key; 32] });
    applied(&mut state, Command::SetSampling(SetSampling { sampling })).answer.unwrap();
    state
}

fn reproducible() -> TaskSpec {
    let mut task = spec("a");
    task.options.reproducible = Some(());
    task
}

/// Starts all requested re-executions, and ends all tasks that workers take. `None` if there were none.
fn round(state: &mut State, output: &impl Fn(WorkerId, TaskId) -> u64) -> Option<Vec<VerdictLeaf>> {
    for batch in state.check_batches(TaskId(0), 1_000).0 {
        let submission = submit(vec![(spec("again"), 1); batch.tasks.len()]);
        applied(state, CheckBatch::command(&batch.tasks, submission)).answer.unwrap();
    }
    let placed = Some(place(state)).filter(|placed| !placed.is_empty())?;
    let finish =
        |(task, worker)| leaves(&end(state, task, Outcome::Exited(0), &output(worker, task).to_string()));
    Some(placed.into_iter().flat_map(finish).collect())
}

/// Runs an array and all its checks.
fn run(
    state: &mut State,
    tasks: (TaskSpec, u32),
    output: impl Fn(WorkerId, TaskId) -> u64,
) -> Vec<VerdictLeaf> {
    applied(state, Command::Submit(submit(vec![tasks]))).answer.unwrap();
    let verdicts = std::iter::from_fn(|| round(state, &output)).flatten().collect();
    assert!(state.jobs().is_empty());
    verdicts
}

fn suspects(state: &State) -> Vec<u8> {
    state.reputations().filter(|(_, row)| row.is_suspected()).map(|(node, _)| node.0[0]).collect()
}

#[test]
fn sample_needs_the_operator_the_tasks_word_and_another_worker() {
    assert_eq!(run(&mut cluster(2), (reproducible(), 5), |_, _| 0), []);
    assert_eq!(run(&mut sampled_cluster(2, 0), (spec("a"), 5), |_, _| 0), []);
    assert_eq!(run(&mut sampled_cluster(1, 0), (reproducible(), 5), |_, _| 0), []);
    let mut state = sampled_cluster(2, 0);
    assert_eq!(run(&mut state, (reproducible(), 5), |_, _| 0).len(), 5);
    assert_eq!((state.verdicts_of(JobId(1)), state.last_check_of(JobId(1))), (None, None), "a row stays");
    let mut networked = reproducible();
    networked.options.host_network = Some(());
    let refused = applied(&mut state, Command::Submit(submit(vec![(networked, 1)]))).answer.unwrap_err();
    assert!(refused.to_string().contains("cannot be combined with a network"), "{refused}");
}

#[test]
fn proven_workers_are_checked_at_the_floor_and_the_key_decides_where() {
    let drawn = |key| {
        let mut state = sampled_cluster(2, key);
        run(&mut state, (reproducible(), 128), |_, _| 0);
        assert_eq!([1, 2].map(|node| state.sample_rate_ppm(&Digest([node; 32]))), [200_000; 2]);
        let first = state.meta().tasks_submitted;
        let verdicts = run(&mut state, (reproducible(), 200), |_, _| 0);
        assert!((20..60).contains(&verdicts.len()), "{}", verdicts.len());
        verdicts.iter().map(|leaf| leaf.task.0 - first).collect::<Vec<_>>()
    };
    assert_ne!(drawn(1), drawn(2));
}

#[test]
fn checks_precede_the_backlog_of_their_tenant() {
    for jobs in [&[1_000][..], &[1, 1_000]] {
        let mut state = sampled_cluster(2, 0);
        for count in jobs {
            pass(&mut state, 10);
            applied(&mut state, Command::Submit(submit(vec![(reproducible(), *count)]))).answer.unwrap();
        }
        round(&mut state, &|_, _| 0);
        assert!(round(&mut state, &|_, _| 0).unwrap().iter().any(|leaf| leaf.task == TaskId(1)));
    }
}

#[test]
fn outvoted_worker_has_all_results_checked_until_it_is_cleared() {
    let (mut state, node) = (sampled_cluster(4, 0), Digest([2; 32]));
    run(&mut state, (reproducible(), 256), |_, _| 0);
    let verdicts = run(&mut state, (reproducible(), 256), |worker, _| (worker == WorkerId(2)).into());
    assert_eq!((suspects(&state), state.sample_rate_ppm(&node)), (vec![2], 1_000_000));
    for leaf in &verdicts {
        let mut results = leaf.findings.checks.iter().chain([&leaf.findings.first]);
        assert_eq!(state.is_contradicted(leaf.task), results.any(|(result, _)| result.node == node));
        assert_eq!(leaf.findings.outvoted, (leaf.findings.checks.len() == 3).then_some(node));
    }
    let rows = state.all_rows();
    assert!(State::load(rows.iter().map(|(key, value)| (&key[..], &value[..]))).unwrap() == state);
    applied(&mut state, Command::ClearSuspicion(ClearSuspicion { node })).answer.unwrap();
    assert!(suspects(&state).is_empty());
}

#[test]
fn difference_accuses_nobody_with_too_few_voters_or_if_the_program_varies() {
    let coin = |_, task: TaskId| u64::from(Digest::of(&task.0.to_be_bytes()).0[0] & 1);
    let liar = |worker, _| u64::from(worker == WorkerId(2));
    for (workers, output) in [(3, liar as fn(WorkerId, TaskId) -> u64), (4, |_, task| task.0), (4, coin)] {
        let mut state = sampled_cluster(workers, 0);
        run(&mut state, (reproducible(), 128), output);
        assert!(state.verdicts_of(JobId(1)).unwrap().not_reproducible > 0);
        assert!(suspects(&state).is_empty(), "{:?}", suspects(&state));
    }
}

#[test]
fn contradicted_result_stays_so_and_counts_once_until_its_record_expires() {
    let mut state = cluster(2);
    let first = run(&mut state, (verified("a"), 1), |_, task| task.0)[0].findings.first.0;
    let mut again = VerifyTask { first, ..request(1) };
    again.added.earlier = Some(Verdict::NotReproducible);
    applied(&mut state, Command::VerifyTask(again)).answer.unwrap();
    let leaf = round(&mut state, &|_, _| 1).unwrap().remove(0);
    assert_eq!(leaf.findings.checks[0].0.result_hash, first.result_hash);
    assert_eq!((leaf.verdict, state.verdicts_of(JobId(1)).unwrap().total()), (Verdict::NotReproducible, 1));
    expire(&mut state);
    assert!(!state.is_contradicted(first.task));
}

fn expire(state: &mut State) {
    let times_ms = Retained::ALL.map(|retained| (retained, 86_400_000)).into();
    applied(state, Command::SetRetention(SetRetention { times_ms })).answer.unwrap();
    let until_ms = [(Retained::History, 1_000_000)].into();
    applied(state, Command::ReleaseStorage(ReleaseStorage { until_ms })).answer.unwrap();
    assert_eq!(state.verdicts_of(JobId(1)), None);
}

#[test]
fn verifications_beyond_the_limit_are_deferred_until_there_is_room() {
    let (mut state, open) = (cluster(0), limits::TENANT_VERIFICATIONS / 2);
    let largest = Command::Submit(submit(vec![(verified("a"), limits::ARRAY_TASKS)]));
    applied(&mut state.clone(), largest).answer.unwrap();
    applied(&mut state, register(1, 1, 512, Vec::new())).answer.unwrap();
    let small = TaskSpec { resources: Default::default(), ..verified("a") };
    applied(&mut state, Command::Submit(submit(vec![(small, open as u32 + 2)]))).answer.unwrap();
    while let placed @ [(first, worker), ..] = &place(&mut state)[..] {
        let tasks = TaskRange { first: *first, count: placed.len() as u32 };
        let body = report(&state, *worker, Vec::new(), vec![finished(tasks, Epoch(1), Outcome::Exited(0))]);
        applied(&mut state, Command::Report(body)).answer.unwrap();
    }
    let (next, last) = (TaskId(open + 1), TaskId(open + 2));
    assert_eq!(u64::from(state.verdicts_of(JobId(1)).unwrap().pending), open + 2);
    assert_eq!((state.is_deferred(next), state.next_deferred(JobId(0))), (true, None));
    let abandon = AbandonVerification { task: TaskId(1), reason: String::new() };
    applied(&mut state, Command::AbandonVerification(abandon)).answer.unwrap();
    assert_eq!(state.next_deferred(JobId(0)), Some((JobId(1), vec![next])));
    let facts = ResultFacts { group: TaskId(1), owner: None, origin: None, is_evidence: true };
    let results = [TaskId(1), next, last].map(|task| (compared(task, 1, 9), facts.clone())).to_vec();
    let opening = OpenDeferred { job: JobId(1), reexecutions: 1, results };
    applied(&mut state, Command::OpenDeferred(opening)).answer.unwrap();
    assert_eq!([TaskId(1), next, last].map(|task| state.verification(task).is_some()), [false, true, false]);
    expire(&mut state);
    assert!(!state.is_deferred(last));
}

#[test]
fn upgrade_moves_verdicts_to_the_log_and_finishes_open_verifications() {
    let mut state = cluster_at(35, 2);
    assert_eq!(run(&mut state, (verified("same"), 1), |_, _| 0), []);
    run(&mut state, (verified("other"), 1), |_, task| task.0);
    applied(&mut state, Command::Submit(submit(vec![(verified("open"), 2)]))).answer.unwrap();
    round(&mut state, &|_, _| 0);
    start(&mut state, TaskId(5));
    applied(&mut state, Command::Submit(submit(vec![(verified("waiting"), 1)]))).answer.unwrap();
    let raised = applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(36)));
    let moved: Vec<_> = leaves(&raised).iter().map(|leaf| (leaf.task.0, leaf.verdict)).collect();
    assert_eq!(moved, [(1, Verdict::Reproduced), (3, Verdict::NotReproducible)]);
    assert!(state.contradicted_tasks().eq([TaskId(3)]));
    let later = run(&mut state, (spec("plain"), 1), |_, _| 0);
    assert_eq!(later.iter().map(|leaf| leaf.verdict).collect::<Vec<_>>(), [Verdict::Reproduced; 3]);
}
