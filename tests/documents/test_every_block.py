"""Every fenced block of every document is run, or says why it is not; every link and anchor leads somewhere."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

from tests.documents.blocks import blocks_of
from tests.documents.pages import PAGES
from tests.named import REPOSITORY

DOCUMENTS = sorted(
    path
    for pattern in ("*.md", "docs/**/*.md", "examples/**/*.md", "cluster_configs/**/*.md")
    for path in REPOSITORY.glob(pattern)
)

RUN_BY = {
    # document: (the test that runs its blocks, languages of the blocks that it runs or holds their output against)
    "README.md": ("documents/test_readme.py", "console python sh text"),  # and netns/test_machines.py its five commands
    "docs/tutorial/README.md": ("documents/test_tutorial.py", "console python"),
    "docs/coming-from.md": ("documents/test_guides.py", "python text"),
    "docs/guides/backups.md": ("netns/test_backup.py", "console"),
    "docs/guides/balancer.md": ("netns/test_balancer.py", "console haproxy ini sh"),
    "docs/guides/celery-and-channels.md": ("documents/test_celery_and_channels.py", "console python"),
    "docs/guides/cli.md": ("documents/test_guides.py", "console"),
    "docs/guides/configuration.md": ("documents/test_operation.py", "console yaml"),
    "docs/guides/devices.md": ("netns/test_stolen_sensor.py", "console"),
    "docs/guides/elections.md": ("documents/test_groups.py", "console python"),
    "docs/guides/http.md": ("documents/test_guides.py", "console html python text"),  # the page: browser/test_after_up.py
    "docs/guides/identity.md": ("documents/test_linking.py", "console yaml"),
    "docs/guides/insight.md": ("documents/test_operation.py", "console python"),
    "docs/guides/javascript.md": ("javascript/test_guide.py", "console html js"),
    "docs/guides/jetstream.md": ("documents/test_from_nothing.py", "console yaml"),
    "docs/guides/links.md": ("netns/test_machines.py", "console yaml"),
    "docs/guides/machines.md": ("netns/test_machines.py", "console"),
    "docs/guides/servers.md": ("netns/test_second_server.py", "console"),
    "docs/guides/mesh.md": ("documents/test_linking.py", "console yaml"),
    "docs/guides/messages.md": ("documents/test_guides.py", "python text"),
    "docs/guides/middleware.md": ("documents/test_guides.py", "python text"),
    "docs/guides/nats.md": ("documents/test_from_nothing.py", "console yaml"),
    "cluster_configs/nats/README.md": ("documents/test_from_nothing.py", "console python"),
    "docs/guides/operations.md": ("documents/test_operation.py", "console yaml nginx"),  # nginx: test_two_gateways.py
    "docs/guides/presence.md": ("documents/test_guides.py", "python text"),
    # cluster/proxy/test_behind.py and test_visitor_log.py give the last three kinds to Caddy, nginx and fail2ban.
    "docs/guides/proxies.md": ("documents/test_from_nothing.py", "console python text yaml caddyfile nginx ini"),
    "docs/guides/raft.md": ("documents/test_groups.py", "console python text"),
    "docs/guides/raft-backups.md": ("documents/test_groups.py", "console yaml"),
    "docs/guides/raft-operations.md": ("documents/test_groups.py", "console yaml"),
    "docs/guides/rpc.md": ("documents/test_guides.py", "console python text"),
    "docs/guides/schedules.md": ("documents/test_schedules.py", "console yaml"),
    "docs/guides/sdk.md": ("documents/test_guides.py", "console ini python text"),  # the unit: installed/test_systemd.py
    "docs/guides/security.md": ("documents/test_operation.py", "console yaml"),
    "docs/guides/signaling.md": ("netns/test_machines.py", "console yaml"),
    "docs/guides/stores.md": ("documents/test_from_nothing.py", "console python text"),
    "docs/guides/follow.md": ("documents/test_guides.py", "console python text"),
    "docs/guides/streams.md": ("documents/test_guides.py", "console python text"),
    "docs/guides/sync.md": ("documents/test_guides.py", "python text"),
    "docs/guides/systems.md": ("netns/test_machines.py", "console"),
    "docs/guides/testing.md": ("documents/test_testing.py", "python text"),
    "docs/guides/topics.md": ("documents/test_guides.py", "console python text"),
    "docs/guides/files.md": ("documents/test_from_nothing.py", "console python text yaml"),
    "docs/guides/tunnels.md": ("documents/test_from_nothing.py", "console python text yaml"),
    "docs/guides/types.md": ("documents/test_guides.py", "python text"),
    # Also test_django.py runs its jobs, and installed/test_systemd.py its unit.
    "docs/guides/web-services.md": ("documents/test_web_services.py", "console ini python text"),
    "docs/guides/web-users.md": ("documents/test_web_users.py", "console crontab html js python sh text yaml"),
    "docs/guides/webhooks.md": ("documents/test_webhooks.py", "console caddyfile python"),
    "docs/guides/websocket.md": ("documents/test_guides.py", "console python text"),
    "docs/migration.md": ("documents/test_configurations.py", "yaml"),
    "examples/chat/README.md": ("documents/test_web_users.py", "console"),
    "examples/shop/README.md": ("documents/test_web_services.py", "console"),
    "docs/protocol.md": ("unit/wire/test_vectors.py", "python"),
    "docs/reference/elections.md": ("documents/test_groups.py", "console"),
    "docs/reference/http-details.md": ("documents/test_guides.py", "console"),
    "docs/reference/javascript.md": ("javascript/test_frameworks.py", "js"),
    "docs/reference/proxies.md": ("documents/test_from_nothing.py", "console python text"),
    "docs/reference/raft.md": ("documents/test_groups.py", "console"),
    "docs/reference/stores.md": ("documents/test_from_nothing.py", "console python text"),
    "docs/reference/tunnels.md": ("documents/test_from_nothing.py", "console"),
    # Made from declarations: the blocks are signatures, and an example that is loaded.
    "docs/reference/configuration.md": ("unit/config/test_reference.py", "yaml"),
    "docs/reference/sdk.md": ("unit/sdk/test_reference.py", "text"),
}

NOT_RUN = 20
"""Blocks that no test runs, each with its reason above it. A new one is a decision: raise this number with it."""


def name_of(document: Path) -> str:
    return str(document.relative_to(REPOSITORY))


@cache
def anchors_of(document: Path) -> set[str]:
    """As GitHub makes them from headings."""
    prose = re.sub(r"^```.*?^```$", "", document.read_text(), flags=re.DOTALL | re.MULTILINE)
    found: set[str] = set()
    for heading in re.findall(r"^#+ (.*)$", prose, re.MULTILINE):
        text = re.sub(r"\[([^]]*)\]\([^)]*\)", r"\1", heading).lower()
        slug = re.sub(r"[^\w\- ]", "", text).replace(" ", "-")
        repeated = next(number for number in range(100) if (f"{slug}-{number}" if number else slug) not in found)
        found.add(f"{slug}-{repeated}" if repeated else slug)
    return found


def test_every_block_is_run_or_says_why_not() -> None:
    for document in DOCUMENTS:
        runner, languages = RUN_BY.get(name_of(document), ("", ""))
        blocks = [block for block in blocks_of(document.read_text()) if not block.not_run]
        assert [block.text[:60] for block in blocks if block.language not in languages.split()] == [], name_of(document)
        assert not blocks or (REPOSITORY / "tests" / runner).is_file(), name_of(document)


def test_no_fence_escapes_the_count() -> None:
    for document in DOCUMENTS:
        text = document.read_text()
        assert len(re.findall(r"^\s*(?:```|~~~)", text, re.MULTILINE)) == 2 * len(blocks_of(text)), name_of(document)


def test_blocks_that_are_not_run_are_counted() -> None:
    found = [(name_of(path), block.not_run) for path in DOCUMENTS for block in blocks_of(path.read_text()) if block.not_run]
    assert len(found) == NOT_RUN, found


def test_every_document_that_is_run_is_there() -> None:
    assert RUN_BY.keys() <= {name_of(path) for path in DOCUMENTS}


def test_links_lead_to_files_and_headings() -> None:
    """An address on the web is not looked at: a test must not need the web. There are few, and none in a guide."""
    broken = []
    for document in DOCUMENTS:
        prose = re.sub(r"^```.*?^```$", "", document.read_text(), flags=re.DOTALL | re.MULTILINE)
        for target in re.findall(r"\]\(([^)\s]+)\)", prose):
            path, _, anchor = target.partition("#")
            there = (document.parent / path) if path else document
            if "://" not in target and not (there.exists() and (not anchor or anchor in anchors_of(there))):
                broken.append((name_of(document), target))
    assert broken == []


def test_every_document_is_reached_from_the_index() -> None:
    index = REPOSITORY / "docs" / "README.md"
    linked = {(index.parent / target.partition("#")[0]).resolve() for target in re.findall(r"\]\(([^)\s]+)\)", index.read_text())}
    listed = [path for path in DOCUMENTS if "decisions" not in path.parts and path.parent != REPOSITORY]
    assert [name_of(path) for path in listed if path not in {index, *linked}] == []


def test_no_document_names_a_path_of_one_machine() -> None:
    found = {name_of(path): re.findall(r"(?<![\w.])/(?:home|root|work|Users)/\S*", path.read_text()) for path in DOCUMENTS}
    assert {name: paths for name, paths in found.items() if paths} == {}


def test_guides_and_reference_leave_releases_to_the_page_of_mixed_versions() -> None:
    allowed = {"docs/reference/versions.md", "docs/reference/data-directory.md", *PAGES}
    pages = [*REPOSITORY.glob("docs/guides/*.md"), *REPOSITORY.glob("docs/reference/*.md"), REPOSITORY / "docs/promises.md"]
    found = {name_of(page): re.findall(r"(?<![\d.])0\.[1-9]\.0(?!\.?\d)", page.read_text()) for page in pages}
    assert {name: releases for name, releases in found.items() if releases and name not in allowed} == {}
