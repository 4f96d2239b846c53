"""Payloads as commands print them."""

from majula.api.cli.output import named_values, payload_as_json, payload_as_text, print_fields, print_json


def test_keys_that_json_lacks_are_printed_as_text(capsys):
    value = [{(1, 2): {b"k": 3}, 4: 5}]
    print_json(payload_as_json(value), is_line=True)
    assert capsys.readouterr().out.strip() == payload_as_text(value) == '[{"[1, 2]": {"k": 3}, "4": 5}]'


def test_fields_are_printed_as_words_or_json() -> None:
    fields = {"scopes": ["a:b", "c:d"], "stored": ("tunnel db",), "once": True, "note": "x"}
    assert named_values(fields) == 'scopes=a:b,c:d stored=["tunnel db"] once=true note=x'


def test_field_that_is_false_says_no(capsys):
    print_fields([("is_authority", False), ("renews", True), ("members", 0)])
    assert capsys.readouterr().out == "is_authority  no\nrenews        yes\nmembers       0\n"
