"""Scenes of the reverse proxy, with a real nginx. See `findings_rig`."""

import os
import shutil
import signal
import ssl
from datetime import UTC, datetime, timedelta

import pytest
import trustme

from majula import findings
from majula.config.operations import CHANGE, ConfigChangeRequest
from majula.proxy.nginx import PID_FILE
from majula.testing import free_ports
from tests.cluster.rigs.findings_rig import Expected, scene
from tests.cluster.rigs.proxy_rig import Service
from tests.waiting import TIMEOUT_S

ROLE = "proxy_manager"


def nginx():
    return shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin") or pytest.skip("needs nginx")


async def start(stage, *, environment=None, entry="", **proxy):
    """A client of a node with a proxy."""
    nginx()
    http, https = (f"127.0.0.1:{port}" for port in free_ports(2))
    tunnel = {"expose": [{"address": "127.0.0.1", "ports": ["1024-65535"]}]}
    node = stage.node(proxy={"http": http, "https": https, **proxy}, tunnel=tunnel, environment=environment, entry=entry)
    return await (await stage.start(node)).connect()


def issue(folder, name, *, days_left):
    """Write a certificate of 90 days for NAME.localhost. Returns its entry of `proxy.certificates`."""
    ends, path = datetime.now(UTC) + timedelta(days_left), folder / f"{name}.pem"
    made = trustme.CA().issue_cert(f"{name}.localhost", not_before=ends - timedelta(90), not_after=ends)
    new = path.with_suffix(".new")
    new.touch(0o600)
    made.private_key_and_cert_chain_pem.write_to_path(new)
    new.replace(path)
    return {"cert_file": path, "key_file": path}


@scene(
    Expected(findings.PROXY_CERTIFICATE_EXPIRING, ROLE, "certificate of blog.localhost: it ends at"),
    Expected(findings.PROXY_DOWN, ROLE, "all targets of the proxy shop are down"),
)
async def certificate_ends_soon_and_another_site_is_dead(stage):
    client = await start(stage, certificates=[issue(stage.folder, "blog", days_left=80)])
    services = {name: await stage.enter_async_context(Service()) for name in ("blog", "shop")}
    for name, service in services.items():
        await client.set_proxy(name, f"{name}.localhost", service.url, check_interval_s=0.5, timeout_s=TIMEOUT_S)
    yield
    issue(stage.folder, "blog", days_left=5)
    await services["shop"].__aexit__()
    yield
    issue(stage.folder, "blog", days_left=90)
    await services["shop"].__aenter__()


@scene(
    Expected(findings.PROXY_CERTIFICATE_FAILING, ROLE, "certificate of blog.localhost: "),
    Expected(findings.PROXY_AUTHORITIES_UNUSABLE, ROLE, "ca.pem cannot be used: No such file"),
)
async def files_of_certificates_are_lost(stage):
    authority, ca_file, tls = trustme.CA(), stage.folder / "ca.pem", ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.cert_pem.write_to_path(ca_file)
    authority.issue_cert("blog.localhost").configure_cert(tls)
    client = await start(stage, certificates=[issue(stage.folder, "blog", days_left=80)], ca_file=ca_file)
    service = await stage.enter_async_context(Service(tls))
    await client.set_proxy("blog", "blog.localhost", service.url, tls_name="blog.localhost", timeout_s=TIMEOUT_S)
    yield
    (stage.folder / "blog.pem").write_text("")
    ca_file.unlink()
    yield
    issue(stage.folder, "blog", days_left=90)
    authority.cert_pem.write_to_path(ca_file)


@scene(
    Expected(findings.NGINX_FAILING, ROLE, "libpcre2-8.so.0"),
    *2 * [Expected(findings.LISTENER_CLOSED, ROLE, "libpcre2-8.so.0")],
)
async def nginx_ends_and_its_installation_is_broken(stage):
    program = stage.folder / "bin" / "nginx"
    program.parent.mkdir()
    program.symlink_to(nginx())
    client = await start(stage, environment={"PATH": f"{program.parent}:{os.environ['PATH']}"})
    service = await stage.enter_async_context(Service())
    await client.set_proxy("blog", "blog.localhost", service.url, timeout_s=TIMEOUT_S)
    yield
    program.unlink()
    program.write_text("#!/bin/sh\necho 'nginx: error while loading shared libraries: libpcre2-8.so.0' >&2\nexit 127\n")
    program.chmod(0o755)
    os.kill(int((stage.watched.run_dir / "nginx" / PID_FILE).read_text()), signal.SIGTERM)
    yield
    program.unlink()
    program.symlink_to(nginx())


@scene(Expected(findings.NGINX_OUTDATED, ROLE, "not binary compatible"))
async def nginx_is_replaced_by_a_broken_one(stage):
    program = stage.folder / "bin" / "nginx"
    program.parent.mkdir()
    program.symlink_to(nginx())
    await start(stage, environment={"PATH": f"{program.parent}:{os.environ['PATH']}"})
    await stage.watched.until_said("proxy.started")
    yield
    broken = program.with_name("broken")
    broken.write_text("#!/bin/sh\necho 'nginx: [emerg] module is not binary compatible' >&2\nexit 1\n")
    broken.chmod(0o755)
    broken.replace(program)
    yield
    broken.symlink_to(nginx())
    broken.replace(program)


@scene(Expected(findings.NGINX_AS_ROOT, ROLE, "the workers of nginx run as root"))
async def root_enables_the_proxy(stage):
    nginx()
    if os.geteuid() != 0:
        pytest.skip("needs root")
    client = await (await stage.start(stage.node(environment={"SHOWS_ROOT": "1"}))).connect()
    yield
    await client.change_config({"proxy": {"http": f"127.0.0.1:{free_ports(1)[0]}"}}, timeout_s=TIMEOUT_S)
    yield
    await client.change_config({"proxy": None}, timeout_s=TIMEOUT_S)  # another user's node takes the proxy over


@scene(
    Expected(findings.ACCESS_LOG_FAILING, ROLE, "sites.log cannot be written: File exists"),
    Expected(findings.ACCESS_LOG_FAILING, "tunnel", "tunnels.log cannot be written: File exists"),
)
async def folder_of_the_access_log_is_a_file(stage):
    client = await start(stage)
    folder = stage.folder / "visitors"
    folder.touch()
    yield
    await client.ask(CHANGE, ConfigChangeRequest({"access_log": {"dir": str(folder)}}))
    yield
    folder.unlink()


@scene(Expected(findings.PROXY_WITHOUT_HTTPS, ROLE, "until api.localhost has a certificate"))
async def gateway_is_published_without_a_certificate(stage):
    client = await start(stage, entry="auth: token")
    stage.headers["Authorization"] = f"Bearer {(await client.create_token(['observe:*'])).secret}"
    yield
    await client.set_proxy("api", "api.localhost", f"http://127.0.0.1:{stage.watched.ports[0]}")
    yield
    await client.remove_proxy("api")
