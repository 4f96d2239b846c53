"""The certificates of the proxy manager with a mock authority, on a clock that the tests move."""

import asyncio
import base64
import json
import time
from datetime import UTC, datetime
from email.utils import formatdate
from pathlib import Path
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from majula.actors.proxy.acme_order import place
from majula.actors.proxy.certificates import Certificates
from majula.operations import rfc3339
from majula.proxy.entries import Entries
from majula.proxy.operations import Proxy
from majula.proxy.settings import AcmeSettings, ProxySettings

HOUR, DAY = 3_600, 86_400
STEPS = ["directory", "nonce", "account", "new", "authorization", "challenge", "finalize", "order", "chain"]
POLLED = ["challenge", "authorization", "finalize", "order"]


def decoded(text):
    return base64.urlsafe_b64decode(text + "==")


class Clock:
    def __init__(self, now):
        self.now = now

    def time(self):
        return self.now

    monotonic = time

    def sleep(self, seconds):
        self.now += seconds


def use_clock(monkeypatch, now):
    clock = Clock(now)
    for module in ("acme", "acme_order", "certificates"):
        monkeypatch.setattr(f"majula.actors.proxy.{module}.time", clock)
    return clock


class Authority:
    """Each authorization and each order is done at its second poll.

    once: status and `Retry-After` of the next answer at a step. heard: each step with its time.
    """

    def __init__(self, clock):
        self.clock, self.heard, self.once = clock, [], {}
        self.life_s, self.backdated_s, self.name, self.is_stuck = DAY, 0, "", False
        self._key = ec.generate_private_key(ec.SECP256R1())

    def count(self, step):
        return sum(one == step for one, _ in self.heard)

    async def answer(self, request):
        step, base = request.path[1:], f"http://{request.host}"
        self.heard.append((step, self.clock.now))
        headers = {"Replay-Nonce": "bm9uY2U", "Location": f"{base}/order", "Date": formatdate(self.clock.now, usegmt=True)}
        status, headers["Retry-After"] = self.once.pop(step, (201, ""))
        if status == 429:
            return web.json_response({"type": "urn:ietf:params:acme:error:rateLimited"}, status=status, headers=headers)
        if status == 503:
            return web.Response(text="<html>", status=status, headers=headers)
        payload = (await request.json())["payload"] if request.method == "POST" else ""
        body = self._step(step, base, payload and json.loads(decoded(payload)))
        return web.Response(text=body if step == "chain" else json.dumps(body), status=status, headers=headers)

    def _step(self, step, base, sent):
        match step:
            case "directory":
                return {"newNonce": f"{base}/nonce", "newAccount": f"{base}/account", "newOrder": f"{base}/new"}
            case "nonce" | "account":
                return {}
            case "new":
                (self._host,) = sent["identifiers"]
                self._proof, self._order = ["pending"], ["pending"]
            case "challenge":
                self._proof = ["pending"] if self.is_stuck else ["pending", "valid"]
                return {}
            case "authorization":
                challenge = {"type": "http-01", "url": f"{base}/challenge", "token": 43 * "A"}
                challenge["status"] = "pending" if self._proof == ["pending"] else "processing"
                return {"status": self._next(self._proof), "identifier": self._host, "challenges": [challenge]}
            case "finalize":
                self._order = ["processing", "processing", "valid"]
                self._chain = self._issue(x509.load_der_x509_csr(decoded(sent["csr"])).public_key())
            case "chain":
                return self._chain
        links = {"authorizations": [f"{base}/authorization"], "finalize": f"{base}/finalize", "certificate": f"{base}/chain"}
        return {"status": self._next(self._order), **links}

    @staticmethod
    def _next(states):
        return states.pop(0) if len(states) > 1 else states[0]

    def _issue(self, key):
        begin, end = (datetime.fromtimestamp(self.clock.now + offset, UTC) for offset in (-self.backdated_s, self.life_s))
        issuer = x509.Name.from_rfc4514_string("CN=authority")
        names = x509.SubjectAlternativeName([x509.DNSName(self.name or self._host["value"])])
        made = x509.CertificateBuilder(issuer, issuer, key, 1, begin, end).add_extension(names, critical=False)
        return made.sign(self._key, hashes.SHA256()).public_bytes(Encoding.PEM).decode()


class Manager:
    """What the proxy manager does with its certificates, without nginx."""

    def __init__(self, folder, authority, directory):
        self.folder, self.authority, self.clock, self.hosts = folder, authority, authority.clock, ("a.test",)
        self._settings = ProxySettings(data_dir=str(folder), https="127.0.0.1:1", acme=AcmeSettings("a@b.test", directory))
        self._orders = []
        self.restart()

    def restart(self):
        actor = SimpleNamespace(loop=asyncio.get_running_loop(), spawn=self._spawn, event=lambda *_, **__: None)
        self.certificates = Certificates(actor, self.folder / "nginx", self._settings, asyncio.Event())

    def _spawn(self, order, name):
        self._orders.append(asyncio.create_task(order))

    async def read(self):
        await self.certificates.read(self._settings, Entries(proxies={"shop": Proxy("shop", self.hosts, ())}))

    async def look(self, after_s=0, *, has_http=True):
        """Make all orders that are due then. Returns the line of the first host."""
        self.clock.now += after_s
        while True:
            await self.read()
            await self.certificates.taken(asyncio.Lock(), has_http=has_http)
            if not self._orders:
                return self.certificates.lines()[0]
            await self._orders.pop()

    def findings(self):
        return {one.code.removeprefix("proxy_certificate_"): one.text for one in self.certificates.findings()}


@pytest.fixture
async def manager(tmp_path, monkeypatch):
    authority = Authority(use_clock(monkeypatch, float(int(time.time()))))
    monkeypatch.setattr("majula.actors.proxy.acme._run", lambda order: asyncio.to_thread(place, order))
    async with RawTestServer(authority.answer) as server:
        yield Manager(tmp_path, authority, f"http://127.0.0.1:{server.port}/directory")


@pytest.mark.slow
@pytest.mark.parametrize(("life_s", "backdated_s"), [(DAY, 60), (300, HOUR)])
async def test_short_certificates_are_renewed_once_each_without_a_finding(manager, life_s, backdated_s):
    manager.authority.life_s, manager.authority.backdated_s = life_s, backdated_s
    for number in range(1, 8):
        await manager.look(0.1 * life_s)
        manager.restart()
        line = await manager.look(0.6 * life_s)
        assert (line.state, manager.findings(), manager.authority.count("new")) == ("valid", {}, number)
        assert line.next_order_reason == "renewal, when a third of its lifetime is left"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("step", "status"), [*((step, status) for step in STEPS for status in (429, 503)), *((step, 200) for step in POLLED)]
)
async def test_long_pause_is_obeyed_at_each_step_across_a_restart_and_the_order_goes_on(manager, step, status):
    authority = manager.authority
    authority.once[step] = (status, "500" if status == 429 else formatdate(manager.clock.now + 500, usegmt=True))
    until = manager.clock.now + 500
    line = await manager.look()
    assert rfc3339(until) <= line.next_order <= rfc3339(until + 5)
    assert "Retry-After" in line.next_order_reason
    assert line.state == ("pending" if status == 200 else "failed")
    assert ("HTTP 503" in line.error) == (status == 503)
    heard = len(authority.heard)
    manager.restart()
    await manager.look(400)
    manager.certificates.hurry(["a.test"])
    assert (await manager.look(90)).next_order == line.next_order
    assert len(authority.heard) == heard
    assert (await manager.look(15)).state == "valid"
    assert (authority.count("new"), authority.count("finalize")) == (
        1 + (step == "new"),
        1 + (step == "finalize" and status != 200),
    )


async def test_proof_stays_while_the_authority_may_ask_for_it(manager):
    def proofs():
        return len(list(manager.folder.glob("nginx/challenges/.well-known/acme-challenge/*")))

    manager.authority.once["challenge"] = (200, "60")
    await manager.look()
    assert await asyncio.to_thread(proofs) == 1
    await manager.look(60)
    assert await asyncio.to_thread(proofs) == 0


@pytest.mark.slow
@pytest.mark.parametrize("step", POLLED)
async def test_short_pause_delays_the_next_poll(manager, step):
    manager.authority.once[step] = (200, "7")
    assert (await manager.look()).state == "valid"
    heard = manager.authority.heard
    position = [one for one, _ in heard].index(step)
    next_poll_at = next(at for one, at in heard[position + 1 :] if one in ("authorization", "order"))
    assert next_poll_at - heard[position][1] == 7


@pytest.mark.parametrize(
    ("step", "status", "other"), [("new", 429, "valid"), ("new", 503, "pending"), ("account", 429, "pending")]
)
async def test_pause_holds_for_other_hosts_unless_it_may_be_a_limit_of_one(manager, step, status, other):
    manager.hosts, manager.authority.once[step] = ("a.test", "b.test"), (status, str(DAY))
    await manager.look()
    assert [line.state for line in manager.certificates.lines()] == ["failed", other]
    assert len(list(manager.certificates.findings())) == (1 if other == "valid" else 2)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ({"life_s": -5, "backdated_s": HOUR}, "it has expired"),
        ({"life_s": 5}, "within 15 s"),
        ({"name": "b.test"}, "for another host"),
        ({"is_stuck": True}, "not completed the order in time"),
    ],
)
async def test_useless_order_is_a_failure_and_the_former_certificate_stays(manager, fault, error):
    manager.authority.life_s = 6 * DAY
    former = await manager.look()
    vars(manager.authority).update(fault)
    await manager.look(4 * DAY)
    line = await manager.look(60)
    assert (line.expires, line.state, manager.authority.count("new")) == (former.expires, "valid", 3)
    assert error in line.error
    assert manager.findings()["failing"].endswith(f"; the next order is at {line.next_order}: a pause after 2 failed orders")


async def test_certificate_is_expiring_in_the_last_sixth_of_its_time_here_and_the_finding_says_why(manager):
    manager.authority.life_s, manager.authority.backdated_s = 600, DAY
    await manager.look()
    manager.authority.once["new"] = (429, "190")
    await manager.look(400)
    assert list(manager.findings()) == ["failing"]
    line = await manager.look(110)
    assert manager.findings()["expiring"].endswith(f"{line.next_order}: the authority demands a pause (Retry-After)")
    assert ((await manager.look(80)).state, manager.findings()) == ("valid", {})


async def test_renewal_goes_before_the_orders_of_new_hosts(manager):
    await manager.look()
    manager.hosts, manager.authority.once["order"] = ("a.test", "0.test"), (503, "60")
    await manager.look(0.9 * DAY)
    assert {line.hosts[0] for line in manager.certificates.lines() if line.error} == {"a.test"}


async def test_next_order_of_a_lost_file_is_not_that_of_its_renewal(manager):
    await asyncio.to_thread(Path((await manager.look()).file).unlink)
    manager.authority.once["new"] = (503, "")
    assert (await manager.look()).next_order == rfc3339(manager.clock.now + 60)


async def test_no_order_is_announced_while_nginx_serves_no_challenges(manager):
    line = await manager.look(has_http=False)
    assert (line.next_order, line.next_order_reason) == ("", "the port of proxy.http is closed")
    await manager.look()
    await manager.read()
    await manager.read()
    (line,) = manager.certificates.lines()
    assert (line.next_order, line.next_order_reason) == ("", "nginx does not take its configuration")


async def test_stored_certificate_is_not_reported_as_missing_while_nginx_starts(manager):
    await manager.look()
    manager.restart()
    await manager.read()
    assert manager.findings() == {}
