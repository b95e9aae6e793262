"""The sizes of tasks, on virtual time."""

from __future__ import annotations

from grey.scheduling.packing import FIRST_TASKS, MAX_IN_FLIGHT, TARGET_SECONDS, Packing


def test_first_tasks_have_one_call_each():
    assert Packing().take(10_000) == [1] * FIRST_TASKS


def test_short_calls_share_tasks_of_the_target_duration():
    packing = Packing()
    packing.take(10_000)
    packing.ended([0.002])
    assert set(packing.take(1_000)) == {int(TARGET_SECONDS / 0.002)}


def test_long_calls_get_more_tasks_while_the_cluster_has_room_and_none_waits_for_another():
    packing, sent = Packing(), []
    for _ in range(20):
        sent += packing.take(5_000 - len(sent))
        packing.grow()
    assert set(sent) == {1}
    assert len(sent) == MAX_IN_FLIGHT


def test_one_task_finds_out_whether_only_the_first_call_is_slow():
    packing = Packing()
    packing.take(100)
    packing.ended([3.0])
    packing.ended([3.0])
    sizes = packing.take(100)
    assert sorted(sizes) == [1] * (len(sizes) - 1) + [2]
    packing.ended([3.0, 0.001])
    assert packing.take(1_000)[0] == int(TARGET_SECONDS / 0.001)


def test_chunk_size_of_the_caller_is_exact():
    assert Packing(7).take(20) == [7, 7, 6]


def test_tasks_last_as_long_as_the_start_of_their_process():
    packing = Packing()
    packing.take(100_000)
    packing.ended([0.001], 2.001)
    assert round(packing.target, 3) == 2
    assert packing.take(100_000)[0] == 2000


def test_known_short_calls_are_spread_over_the_processors():
    packing = Packing()
    packing.measured(0.001)
    assert packing.take(150) == [-(-150 // min(FIRST_TASKS, 3))] * min(FIRST_TASKS, 3)
    assert packing.take(20) == [20]


def test_calls_that_were_given_back_are_sent_singly():
    packing = Packing()
    packing.measured(0.001)
    packing.take(100)
    packing.ended([0.001, 1.0], 1.1, is_cut=True)
    assert set(packing.take(10_000)) == {1}
    assert packing.in_flight == FIRST_TASKS


def test_calls_that_are_slow_only_at_first_are_worth_a_waiting_process():
    packing = Packing()
    assert not packing.is_short
    packing.take(1)
    packing.ended([1.5], 1.6)
    assert packing.is_short
    packing.measured(0.001)
    assert packing.is_short
    packing = Packing()
    packing.take(1)
    packing.ended([1.5], 1.6)
    packing.measured(1.4)
    assert not packing.is_short


def test_calls_share_tasks_again_after_a_slow_one():
    packing = Packing()
    packing.measured(0.001)
    packing.slow(10.0)
    assert packing.take(10_000) == [1] * FIRST_TASKS
    for _ in range(30):
        packing.ended([0.001])
        packing.take(1)
    assert packing.take(50) == [50]


def test_take_makes_no_more_tasks_than_the_caller_allows():
    packing = Packing(2)
    assert packing.take(10, 3) == [2, 2, 2]
    assert packing.take(4, 0) == []
    assert packing.in_flight == 3


def test_only_a_first_call_that_may_be_an_import_gets_more_time():
    assert Packing().import_seconds == 0
    for first, allowed in ((2.0, 4.0), (60.0, 0.0)):
        packing = Packing()
        packing.take(1)
        packing.ended([first])
        assert packing.import_seconds == allowed
