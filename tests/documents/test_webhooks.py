"""The guide to webhooks, on two linked machines: behind the node's own proxy, and behind a real Caddy."""

import shutil
import ssl

import pytest

from majula.testing import free_ports
from tests.cluster.rigs.acme_rig import Pebble, needs_pebble
from tests.cluster.rigs.proxy_rig import web_server
from tests.documents.blocks import Block, replaced
from tests.documents.machines import linked_machines
from tests.documents.walking import document, walk

QUEUE, PROXY, FIRST_WEBHOOK, *HANDLING, HOSTS, CADDYFILE = document("docs/guides/webhooks.md")
OTHER_PATH = Block("console", "vps", "$ curl -s -o /dev/null -w '%{http_code}\\n' https://hooks.example.org/majula/health\n404\n")


@pytest.fixture
def machines(tmp_path):
    with linked_machines(tmp_path, "home") as places:
        yield places


@needs_pebble
@pytest.mark.skipif(not (shutil.which("nginx") and shutil.which("curl")), reason="needs nginx")
async def test_a_webhook_reaches_a_command_at_a_machine_that_was_offline(machines, tmp_path):
    # The Ctrl-C of a test would come while the command still runs, so each worker ends by itself.
    handling = [
        block._replace(text=replaced(block.text, {"^C\n": "", "workers --": "workers --count 1 --"})) for block in HANDLING
    ]
    down, up = (Block("console", "home", f"$ majula {verb}\n…\n") for verb in ("down", "up"))
    certified = Block("console", "vps", "$ until majula proxies certificates | grep -qw valid; do :; done\n")
    http, https = free_ports(2)
    async with Pebble().running(tmp_path, http) as pebble:
        (root,) = pebble.trust.get_ca_certs(binary_form=True)
        (tmp_path / "root.pem").write_text(ssl.DER_cert_to_PEM_cert(root))
        listeners = f"--http 127.0.0.1:{http} --https 127.0.0.1:{https}"
        authority = f"--acme-directory {pebble.settings['directory']} --acme-ca {pebble.settings['ca_file']}"
        replace = {
            "18080": machines["vps"].environment["PORT"],
            "majula proxies enable": f"majula proxies enable {listeners} {authority}",
            "you@example.org": pebble.settings["email"],
            "curl -s": f"curl --cacert {tmp_path}/root.pem -s",
            "https://hooks.example.org": f"https://hooks.localhost:{https}",
            "hooks.example.org": "hooks.localhost",
        }
        blocks = [down, QUEUE, PROXY, certified, FIRST_WEBHOOK, OTHER_PATH, up, *handling]
        await walk(blocks, *machines["vps"], replace, machines=machines)


@pytest.mark.skipif(not (shutil.which("caddy") and shutil.which("curl")), reason="needs caddy")
async def test_caddy_passes_on_the_one_path(tmp_path):
    (port,) = free_ports(1)
    with linked_machines(tmp_path) as machines:
        replace = {
            "18080": machines["vps"].environment["PORT"],
            "hooks.example.org {": f"http://hooks.localhost:{port} {{\nbind 127.0.0.1",
            "https://hooks.example.org": f"http://hooks.localhost:{port}",
            "hooks.example.org": "hooks.localhost",
        }
        (tmp_path / "Caddyfile").write_text("{\nadmin off\nauto_https off\n}\n" + replaced(CADDYFILE.text, replace))
        async with web_server([shutil.which("caddy"), "run"], tmp_path, port):
            await walk([QUEUE, HOSTS, FIRST_WEBHOOK, OTHER_PATH], *machines["vps"], replace, machines=machines)
