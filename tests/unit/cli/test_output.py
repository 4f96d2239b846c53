"""Payloads as commands print them."""

from majula.api.cli.output import payload_as_json, payload_as_text, print_json


def test_keys_that_json_lacks_are_printed_as_text(capsys):
    value = [{(1, 2): {b"k": 3}, 4: 5}]
    print_json(payload_as_json(value), is_line=True)
    assert capsys.readouterr().out.strip() == payload_as_text(value) == '[{"[1, 2]": {"k": 3}, "4": 5}]'
