//! Parts of GPUs.

use grey_core::{CardPart, Outcome, TaskId, TaskSpec, TenantId};

use super::{Cluster, SECOND_MS, gpus, task, with};

fn part(milli: u16) -> TaskSpec {
    let card_part = (milli < 1_000).then_some(CardPart { tenant: TenantId(0), milli });
    with(TaskSpec { devices: gpus(1), ..task(1) }, |options| options.card_part = card_part)
}

#[test]
fn only_tasks_of_one_tenant_share_a_card() {
    let mut cluster = Cluster::new(&[(16, 2)]);
    cluster.submit(1, part(400), 3);
    let other = cluster.submit(2, part(100), 1);
    let [one, two, three] =
        [1, 2, 3].map(|task| cluster.assignment(TaskId(task)).spec.options.shared_card.unwrap());
    assert!(one == two && two != three && !cluster.runs(other));
    cluster.end(TaskId(3), Outcome::Exited(0));
    assert!(cluster.runs(other));
}

#[test]
fn tenant_with_quarters_gets_half_of_the_cards_beside_one_with_whole_cards() {
    let mut cluster = Cluster::new(&[(8, 1); 4]);
    cluster.submit(1, part(1_000), 10_000);
    cluster.submit(2, part(250), 10_000);
    let mut used = [0, 0];
    for second in 0..1_200 {
        cluster.wait(SECOND_MS);
        for (_, attempt) in cluster.held() {
            let started_ms = cluster.state.live()[&attempt.task].clock.map(|clock| clock.started_ms);
            if started_ms
                .is_some_and(|started_ms| started_ms + 20_000 + attempt.task.0 % 7 * 500 <= 1_000 * second)
            {
                cluster.end(attempt.task, Outcome::Exited(0));
            }
        }
        used = [used[0] + 4 * cluster.running()[0], used[1] + cluster.running()[1]];
    }
    let percent = 100 * used[1] / (used[0] + used[1]);
    assert!((42..=58).contains(&percent), "{percent} %");
}
