"""Git knows which files are generated."""

from tests.documents.pages import CODE, PAGES, REPOSITORY

JAVASCRIPT = {"api/javascript/src/fields.js", "api/javascript/types/operations.d.ts"}
PARTLY_BY_HAND = {"docs/operations/faults.md"}


def test_gitattributes_marks_each_generated_file_and_no_other():
    lines = (REPOSITORY / ".gitattributes").read_text().splitlines()
    patterns = [line.split()[0] for line in lines if line.endswith(" linguist-generated")]
    marked = {path.relative_to(REPOSITORY).as_posix() for pattern in patterns for path in REPOSITORY.glob(pattern)}
    assert marked == {*CODE, *PAGES, *JAVASCRIPT} - PARTLY_BY_HAND
