"""The manual's site shows the Markdown that was written for GitHub."""

import runpy

from tests.named import REPOSITORY


def test_content_of_a_folded_block_is_marked_as_markdown():
    as_python_markdown = runpy.run_path(str(REPOSITORY / "packaging/build_site.py"))["as_python_markdown"]
    folded = "<summary>Tests</summary>\n\n`<details>` in code stays.\n\n</details>"
    assert as_python_markdown(f"<details>{folded}") == f"<details markdown>{folded}"
