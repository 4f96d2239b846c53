"""The set of due topics has the same members by name and by bit."""

import pytest

from majula.gateway.due_topics import DueTopics, TopicNumbers


@pytest.mark.parametrize("count", [2, 200], ids=["by name", "by bit"])
def test_question_numbers_no_topic_and_a_cleared_set_is_empty(count):
    numbers = TopicNumbers(lambda topic: True)
    due = DueTopics(numbers)
    assert due.add([f"t{number}" for number in range(count)]) == count
    assert "t1" in due and "other" not in due and "other" not in numbers
    due.clear()
    assert list(due.take()) == [] and not numbers.users
