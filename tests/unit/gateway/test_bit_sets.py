"""Sets of bits behave as sets do."""

from hypothesis import given
from hypothesis import strategies as st

from majula.gateway.bit_sets import BitSet, Roster

NUMBERS = st.sampled_from([0, 1, 1_023, 1_024, 1_025, 2_047, 300_000])
STEPS = st.lists(st.tuples(st.sampled_from(["add", "discard", "subtract", "take"]), st.lists(NUMBERS, max_size=4)))


def bits_of(*numbers: int) -> BitSet:
    bits = BitSet()
    bits.add(numbers)
    return bits


@given(STEPS)
def test_it_agrees_with_a_set_also_while_it_is_taken(steps):
    bits, model = BitSet(), set()
    taking = bits.take()
    for step, numbers in steps:
        if step == "add":
            assert bits.add(numbers) == len({*numbers} - model)
            model.update(numbers)
        elif step == "discard":
            for number in numbers:
                bits.discard(number)
            model.difference_update(numbers)
        elif step == "subtract":
            bits.subtract(bits_of(*numbers))
            model.difference_update(numbers)
        elif model:
            model.remove(next(taking))
        assert sorted(bits) == sorted(model)
        assert all((number in bits) == (number in model) for number in numbers)
    assert sorted(taking) == sorted(model)
    assert not bits.blocks


def test_a_number_that_is_added_again_and_again_keeps_no_other_back():
    bits, taken = bits_of(0, 1, 5_000), []
    taking = bits.take()
    for _ in range(3):
        taken.append(next(taking))
        bits.add([0])
    assert taken == [0, 1, 5_000]


def test_a_roster_needs_few_bits_for_sessions_with_high_numbers():
    roster = Roster()
    first, _, third, again = (roster.bit_of(session) for session in (10**9, 7, 10**6, 10**9))
    assert (first, third) == (again, 4)
    assert sorted(roster.sessions_in(first | third)) == [10**6, 10**9]
