// Signing in, and the frame around the views. The address names the view and the answering node: #mesh?node=garage.
import { html, render, useLayoutEffect, useMemo, useState } from "./vendor/htm-preact.js";
import { REFRESH_MS, TOKEN_KEY, failure, gateway, readDocument, refresh, useAnswer, useMachines } from "./api.js";
import { Recorder } from "./charts.js";
import { Form } from "./form.js";
import { Problems } from "./problems.js";
import { forgetOwnToken, hasSignIn, revokeOwnToken, signIn } from "./signin.js";
import { Panel } from "./table.js";
import { Boundary, Problem, heading } from "./values.js";
import { GROUPS, VIEWS } from "./views.js";

const AROUND_TOKEN = /^[\s"'“‘]*(Bearer\s+)?|[\s"'”’]+$/gi; // what is pasted along with it

const show = (page) => render(html`<${Boundary}>${page}<//>`, document.getElementById("console"));
const address = (view, node) => `#${view}${node ? `?${new URLSearchParams({ node })}` : ""}`;

function readAddress() {
  const [view, query] = location.hash.slice(1).split("?");
  return { view: VIEWS.has(view) ? view : "machines", node: new URLSearchParams(query).get("node") ?? "" };
}

function NodeChoice({ view, node }) {
  const nodes = useMachines("").answer?.nodes ?? [];
  const others = new Set([...nodes.filter((one) => !one.is_self).map((one) => one.node), node].filter(Boolean));
  const choose = (event) => location.assign(address(view, event.target.value));
  // A refresh with the same nodes leaves the list alone, as it may be open.
  return useMemo(() => html`<select aria-label="Answering node" value=${node} onChange=${choose}>
    <option value="">${gateway.name}</option>
    ${[...others].map((name) => html`<option key=${name} value=${name}>${name}</option>`)}
  </select>`, [view, node, gateway.name, [...others].join()]);
}

function OtherVersion({ node }) {
  const { answer } = useAnswer("node.info", { node });
  const own = gateway.document.info.version;
  return answer && answer.version !== own && html`<p class="notice warn">
    Node ${answer.node} has version ${answer.version}, this console ${own}. Some figures may be missing.
  </p>`;
}

function View({ view, node }) {
  const [acting, act] = useState(null);
  return html`<main>
    <${OtherVersion} node=${node} />
    ${VIEWS.get(view).map(({ component = Panel, ...options }) => html`<${Boundary}><${component} ...${options} node=${node} act=${act} /><//>`)}
    ${acting && html`<${Boundary} key=${acting}><${Form} ...${acting} node=${node} onClose=${() => act((now) => (now === acting ? null : now))} /><//>`}
  </main>`;
}

function Header({ view, node }) {
  document.title = `${heading(view)} · ${node || gateway.name} · Majula`;
  return html`<header class="top">
    <h1>Majula</h1>
    <${Boundary}><${NodeChoice} view=${view} node=${node} /><//>
    <a href="/majula/docs">API</a>
    ${sessionStorage.getItem(TOKEN_KEY) && html`<button onClick=${() => revokeOwnToken().then(signOut)}>Sign out</button>`}
  </header>`;
}

function Console() {
  const [{ view, node }, setPlace] = useState(readAddress);
  gateway.name = useAnswer("node.info", { node: "" }).answer?.node ?? gateway.name;
  useLayoutEffect(() => {
    const move = () => setPlace(readAddress());
    addEventListener("hashchange", move);
    return () => removeEventListener("hashchange", move);
  }, []);
  useLayoutEffect(() => {
    document.querySelector("nav [aria-current=page]").scrollIntoView({ block: "nearest", inline: "center" }); // on a phone
  }, [view]);
  const link = (name) => html`<a href=${address(name, node)} aria-current=${name === view && "page"}>${heading(name)}</a>`;
  // Each part draws itself when its answer comes; the frame must not draw them all a second time.
  return useMemo(() => html`<div class="frame">
    <${Header} view=${view} node=${node} />
    <nav aria-label="Views">
      ${Object.entries(GROUPS).map(([group, views]) => html`<small>${group}</small>${Object.keys(views).map(link)}`)}
    </nav>
    <div class="page" key=${node}>
      <${Boundary}><${Recorder} node=${node} /><${Problems} node=${node} /><//>
      <${View} key=${view} view=${view} node=${node} />
    </div>
  </div>`, [view, node, gateway.name]);
}

function SignIn({ error }) {
  useLayoutEffect(() => document.getElementById("token").focus(), [error]);
  const submit = (event) => {
    event.preventDefault();
    const token = event.target.elements.token.value.replace(AROUND_TOKEN, "");
    sessionStorage.setItem(TOKEN_KEY, token);
    event.target.reset();
    if (/^[ -~]+$/.test(token)) start();
    else signOut(failure("unauthorized", "a token has only ASCII characters; copy it again")); // no header could carry it
  };
  return html`<form class="entrance" onSubmit=${submit}>
    <h1>Majula <small>${gateway.name}</small></h1>
    <div class="field">
      <label for="token">Token</label>
      <input id="token" type="password" required autocomplete="off" />
      <small>This tab keeps it until you close it. <code>majula token create</code> makes one; <code>majula console</code> signs in without it.</small>
    </div>
    <${Problem} error=${error} />
    <button class="primary">Sign in</button>
  </form>`;
}

function signOut(error) {
  show(html`<${SignIn} error=${sessionStorage.getItem(TOKEN_KEY) && error} />`);
  sessionStorage.removeItem(TOKEN_KEY);
  forgetOwnToken();
}

async function start() {
  try {
    await readDocument();
    show(html`<${Console} />`);
  } catch (error) {
    if (error.status === 429) signOut(error); // too many wrong tokens
    else if (error.status !== 401) {
      show(html`<div class="entrance"><h1>Majula</h1><${Problem} error=${error} retries /></div>`);
      setTimeout(start, REFRESH_MS);
    }
  }
}

async function enter() {
  try {
    if (hasSignIn()) sessionStorage.setItem(TOKEN_KEY, await signIn());
  } catch (error) {
    if (!sessionStorage.getItem(TOKEN_KEY)) return show(html`<${SignIn} error=${error} />`);
  }
  return start();
}

gateway.onUnauthorized = (error) => {
  // A request that left after the sign-out must not erase its reason from the form.
  if (sessionStorage.getItem(TOKEN_KEY) || !document.getElementById("token")) signOut(error);
};
setInterval(refresh, REFRESH_MS);
document.addEventListener("visibilitychange", refresh);
addEventListener("hashchange", () => hasSignIn() && enter()); // pasted into a tab that shows the console
enter();
