"""Stored and signed tokens at a real gateway. `api/javascript/test/tokens.test.js` has what needs hours or an older gateway."""

import asyncio
import time
from itertools import count

import jwt
import pytest

import majula
from tests.javascript.conftest import ISSUER_SECRET
from tests.javascript.runtimes import runs_in
from tests.waiting import POLL_S

pytestmark = pytest.mark.asyncio(loop_scope="package")

SCOPES = ["subscribe:shop.>", "call:shop.>", "register:shop.>"]

# The wall clock jumps as after a sleep, and the client looks at it soon. A token of seconds could expire before its first use.
RENEWING = """
    const [states, errors] = [new Mailbox(), new Mailbox()];
    const { setTimeout, Date: { now } } = globalThis;
    globalThis.setTimeout = (action, ms) => setTimeout(action, ms === 5000 ? 20 : ms);
    let current = first;
    const options = { token: () => current, onState: states.put, onError: errors.put, timeoutMs: 30_000 };
    const restore = () => Object.assign(globalThis, { setTimeout }) && Object.assign(Date, { now });
    const client = await connect(address, options).catch((error) => restore() && Promise.reject(error));
    client.closed.then(restore);
    const renew = (token, jumpMs = 500_000) => {
        current = token;
        Date.now = () => now() + jumpMs;
    };
    await client.flush();
    keep({ client, states, errors, renew });
"""


def signed(**claims):
    return jwt.encode(
        {"iss": "shop", "aud": "majula", "sub": "ann", "exp": time.time() + 600} | claims, jwt.Key.load(ISSUER_SECRET, "HS256")
    )


@pytest.fixture(params=["stored", "signed"])
def new_token(request, py):
    async def create(scopes=SCOPES, user="ann"):
        if request.param == "signed":
            return signed(sub=user, scope=scopes)
        return (await py.create_token(scopes, clients=[f"shop.{user}.*"], expires_in_s=600)).secret

    return create


@runs_in("node")
async def test_users_are_encoded_as_in_python(js):
    users = [*map(chr, range(256)), "ann@example.org", "a_2Eb", "a%2Eb", "\ufeffÄ中😀", "auth0|1-2"]
    levels = [majula.encode_user(user) for user in users]
    assert await js.run("return [users.map(encodeUser), levels.map(decodeUser)]", users=users, levels=levels) == [levels, users]
    invalid = ["", "_", "_2e", "_41", "%2E", "_FF", "_ED_A0_80", "ä", "a.b"]
    ids = [*(f"shop.{level}.1" for level in levels + invalid), "shop.ann", "other.ann.1"]
    assert await js.run("return ids.map((id) => userOf(id, 'shop'))", ids=ids) == [majula.user_of(one, "shop") for one in ids]
    script = """
        const tries = ["", 7, "\\ud800"].map((user) => () => encodeUser(user));
        return Promise.all([...tries, ...invalid.map((level) => () => decodeUser(level))].map(failure));
    """
    assert {error["name"] for error in await js.run(script, invalid=invalid)} == {"InvalidRequest"}


async def test_two_tabs_of_a_user_get_ids_of_that_user(js, new_token):
    token = await new_token()
    ids = {await js.connect(token=token) for _ in range(2)}
    assert [majula.user_of(one, "shop") for one in ids] == ["ann", "ann"]


@runs_in("chromium")
async def test_an_invalid_claim_is_named(js):
    error = await js.run("return failure(connect(address, { token }))", token=signed(aud="other"))
    assert (error["name"], error["detail"]["reason"]) == ("Unauthorized", "invalid_claims")
    assert "aud" in error["message"]


async def test_a_renewal_ends_what_the_token_forbids_and_loses_nothing_else(js, py, new_token, name):
    kept, gone = f"shop.{name}.kept", f"shop.{name}.gone"

    async def numbers(topic):
        for number in count():
            await py.publish(topic, number)
            yield number
            await asyncio.sleep(POLL_S)

    await py.register(kept, numbers)
    await py.register(gone, numbers)
    await js.run(RENEWING, first=await new_token())
    script = """
        const heard = await client.subscribe(kept);
        const forbidden = [await client.subscribe(gone), await client.subscribe(`${gone}.*`, { queue: "shop.q" })];
        await client.register(`${gone}.own`, () => 1);
        const other = client.stream(gone, { topic: gone });
        await other.next();
        const ends = Promise.all([...forbidden, other].map((one) => failure(collect(one))));
        const streamed = [];
        let afterwards = 0;
        for await (const number of client.stream(kept, { topic: kept })) {
            if (streamed.push(number) === 2) renew(narrow);
            if (errors.items.length && ++afterwards === 5) break;
        }
        const published = (await collect(heard, streamed.length)).map(({ payload }) => payload);
        return [streamed, published, [...await ends, ...errors.items].map(({ name }) => name), states.items.length];
    """
    narrow = await new_token([f"subscribe:{kept}", f"call:{kept}"])
    streamed, published, errors, states = await js.run(script, kept=kept, gone=gone, narrow=narrow)
    assert streamed == published == list(range(len(streamed)))
    assert (errors, states) == (["PermissionDenied"] * 6, 2)


async def test_renew_applies_the_new_rights_before_it_resolves_also_beyond_the_rate_of_a_gateway(js, new_token):
    script = """
        let room = 0;
        const client = await connect(address, { token: () => tokens[room], onError() {}, timeoutMs: 30_000 });
        const codes = new Set();
        let left = await client.subscribe("shop.room.0");
        for (room = 1; room < tokens.length; room++) {
            await client.renew();
            codes.add((await failure(collect(left))).name);
            left = await client.subscribe(`shop.room.${room}`);
        }
        await client.close();
        return [...codes];
    """
    tokens = [await new_token([f"subscribe:shop.room.{room}"]) for room in range(19)]
    assert await js.run(script, tokens=tokens) == ["PermissionDenied"]


@runs_in("node")
@pytest.mark.parametrize("new_token", ["stored"], indirect=True)
async def test_the_token_of_another_user_is_reported_and_the_session_stays(js, new_token):
    await js.run(RENEWING, first=await new_token())
    script = """
        await client.subscribe("shop.before");
        renew(other);
        const error = await errors.next();
        await client.subscribe("shop.after");
        return [error.name, states.items.length];
    """
    assert await js.run(script, other=await new_token(user="bob")) == ["PermissionDenied", 2]


@pytest.mark.parametrize("occasion", ["renewal", "reconnection"])
async def test_a_signed_client_closes_when_another_user_has_logged_in(js, py, occasion):
    await js.run(RENEWING, first=signed())
    if occasion == "renewal":
        await js.run("renew(other);", other=signed(sub="bob"))
    else:
        await py.disconnect(await js.run("renew(other, 0); return client.clientId;", other=signed(sub="bob")))
    code, message = await js.run("const { code, message } = await client.closed; return [code, message];")
    assert code == "permission_denied"
    assert "another user" in message


async def test_a_client_returns_with_its_last_token_while_the_web_service_is_away(js, py, new_token):
    script = """
        const states = new Mailbox();
        const client = await connect(address, { token: () => tokens.pop() ?? "Internal Server Error", onState: states.put });
        keep({ states });
        return client.clientId;
    """
    await py.disconnect(await js.run(script, tokens=[await new_token()]))
    await js.until_state("disconnected")
    await js.until_state("connected")


@runs_in("node")
async def test_a_user_with_too_many_streams_is_told_so_and_a_burst_of_calls_succeeds(js, py):
    async def idle():
        yield "begun"
        await asyncio.Event().wait()

    await py.register("shop.idle", idle, sync=True)
    await py.register("shop.one", lambda: 1, sync=True)
    script = """
        const client = await connect(address, { token: own });
        const first = () => client.stream("shop.idle").next().then(({ value }) => value, ({ code }) => code);
        const firsts = await Promise.all(Array.from({ length: 300 }, first));
        const results = await Promise.all(Array.from({ length: 1500 }, () => client.call("shop.one", {}, { timeoutMs: 60_000 })));
        await client.close();
        return [firsts, results];
    """
    assert await js.run(script, own=signed()) == [["begun"] * 127 + ["limit_reached"] * 173, [1] * 1500]
