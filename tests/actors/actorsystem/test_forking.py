"""What a forked process inherits from the stack of its parent."""

import resource

from majula.actorsystem.forked.forking import fork_child

CALLS = 1_000


def page_faults():
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt


def count_faults_of_calls(depth):
    if depth:
        return count_faults_of_calls(depth - 1)
    before = page_faults()
    for _ in range(CALLS):
        page_faults()
    return page_faults() - before


def check_each_depth():
    """These frames take more than CPython's usual chunk, so one depth would lie at the end of a chunk."""
    for depth in range(300):
        assert count_faults_of_calls(depth) < CALLS, f"each call faults at the depth {depth}"


def test_calls_of_a_forked_process_cost_no_page_fault_at_any_usual_depth():
    assert fork_child(check_each_depth).reap() == "stopped"
