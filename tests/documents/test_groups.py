"""The guides to Raft groups and elections are true. They share the three machines, and the group that the first one makes."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests.cluster.rigs.node_rig import free_ports
from tests.documents.blocks import blocks_of
from tests.documents.machines import linked_machines
from tests.documents.walking import Place, document, walk

pytestmark = pytest.mark.skipif(shutil.which("curl") is None, reason="a command of the documents is curl")

WRITE_HEADER = blocks_of("""
```console terminal=home
$ echo "Authorization: Bearer $(majula token create --scope raft:orders --scope 'elect:*' 2> /dev/null)" > auth.header
```
""")

AFTER_ELECTIONS = blocks_of("""
Calls have followed the duty, and the former holder stands by.

```console terminal=vps
$ majula call door.open
opened through laptop
```

```console terminal=home-2
backup
^C
```

A second scheduler takes over, and runs only the new task.

```console terminal=laptop-2
^C
$ python scheduler.py
```

```console terminal=home-3
^C
$ majula raft put orders tasks/2 reminders > /dev/null
```

```console terminal=laptop-2
on duty
running reminders
^C
```

A second coordinator takes over, and drops the instance when that ends.

```console terminal=laptop-2
$ python coordinator.py
```

```console terminal=home-4
^C
```

```console terminal=laptop-2
web: ['127.0.0.1:8001']
```

```console terminal=home-5
^C
```

```console terminal=laptop-2
web: []
^C
```

A lock is joined by HTTP, and the leadership moves on request.

```console terminal=home
$ curl -s -H @auth.header 127.0.0.1:18080/majula/v1/elections/orders.lock.http --json '{"candidate": "me", "backed_by": "orders"}'
{"group":"orders.lock.http",…}
$ majula raft lead orders laptop
members  home laptop vps
leader   laptop
state    laptop is leader
```
""")
"""What the guides only say in words. The laptop leads at the end, so the next guide stops a leader."""


@pytest.fixture
def machines(tmp_path: Path, here: Path) -> Iterator[Mapping[str, Place]]:
    """With one working directory, so that each has the programs of the guides."""
    with linked_machines(tmp_path, "home", "laptop") as places:
        yield {name: Place(here, place.environment) for name, place in places.items()}


async def test_the_guides_to_groups_are_true(machines: Mapping[str, Place]) -> None:
    home = machines["home"]
    gateway_port, web_port = free_ports(2)
    replace = {"18080": home.environment["PORT"], "18181": str(gateway_port)}
    replace |= {":8001": f":{web_port}", "http.server 8001": f"http.server {web_port}"}
    blocks = [
        *WRITE_HEADER,
        *document("docs/guides/raft.md"),
        *document("docs/reference/raft.md"),
        *document("docs/guides/elections.md"),
        *document("docs/reference/elections.md"),
        *AFTER_ELECTIONS,
        *document("docs/guides/raft-operations.md"),
        *document("docs/guides/raft-backups.md"),
    ]
    await walk(blocks, *home, replace, machines=machines)
