//! Statements per second that become leaves of a report, for both versions in turn. Run it with
//! `cargo bench -p grey-microbench --bench statements`.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use grey_proof::{
    AttemptLeaves, AttemptStatement, Digest, ExecutionContext, ExecutionStatement, StatementEncoder,
    StatementLeaves, merkle_root,
};

const TASKS: u64 = 1_000;

fn statement() -> ExecutionStatement {
    ExecutionStatement {
        cluster: Digest::of(b"cluster"),
        tenant: "default".to_owned(),
        job_id: 1,
        task_id: 1,
        attempt_epoch: 1,
        worker_id: Digest::of(b"worker"),
        executor: "process".to_owned(),
        sandbox_level: "pid-namespace".to_owned(),
        tier: "software".to_owned(),
        exec_key: Digest::of(b"exec"),
        result_hash: Digest::of(b"result"),
        outcome: "exited".to_owned(),
        exit_code: Some(0),
        started_at_ms: 1_795_512_600_000,
        completed_at_ms: 1_795_512_600_001,
        duration_us: 1_000,
        cpu_time_us: 900,
        peak_memory_bytes: 4_096,
        usage_source: "rusage".to_owned(),
        certificate: Digest::of(b"certificate"),
        assignment_term: 1,
        assignment_index: 9,
    }
}

fn root_v1(statement: &mut ExecutionStatement) -> Digest {
    let (mut leaves, mut encoder) = (StatementLeaves::new(&[9; 32]), StatementEncoder::default());
    for task_id in 0..TASKS {
        statement.task_id = task_id;
        leaves.push(encoder.encode(statement).unwrap());
    }
    merkle_root(&leaves.finish())
}

fn root_v2(statement: &ExecutionStatement) -> Digest {
    let context = ExecutionContext {
        certificate: statement.certificate,
        cluster: statement.cluster,
        executor: statement.executor.clone(),
        sandbox_level: statement.sandbox_level.clone(),
        tenant: statement.tenant.clone(),
        tier: statement.tier.clone(),
        usage_source: statement.usage_source.clone(),
        worker_id: statement.worker_id,
    };
    let context = context.digest().unwrap();
    let mut leaves = AttemptLeaves::new(&[9; 32]);
    for task_id in 0..TASKS {
        let attempt = AttemptStatement {
            job_id: statement.job_id,
            task_id,
            attempt_epoch: statement.attempt_epoch,
            started_at_ms: statement.started_at_ms,
            duration_us: statement.duration_us,
            cpu_time_us: statement.cpu_time_us,
            peak_memory_bytes: statement.peak_memory_bytes,
            assignment_term: statement.assignment_term,
            assignment_index: statement.assignment_index,
            result_hash: statement.result_hash,
        };
        leaves.push(&attempt, &statement.exec_key, &context).unwrap();
    }
    merkle_root(&leaves.finish())
}

fn statements(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("statements");
    group.throughput(Throughput::Elements(TASKS));
    let mut statement = statement();
    group.bench_function("version 1", |bencher| bencher.iter(|| root_v1(&mut statement)));
    group.bench_function("version 2", |bencher| bencher.iter(|| root_v2(&statement)));
    group.finish();
}

criterion_group!(benches, statements);
criterion_main!(benches);
