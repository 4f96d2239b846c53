// The script of room.html and direct.html.
const $ = (selector) => document.querySelector(selector);
const fields = $("form").elements;
const direct = "to" in fields;
const messages = new Map();

const showLogin = () => location.replace("/");
const showProblem = (error) => ($("#problem").textContent = error.message);

function showMessages(received) {
  for (const message of received) messages.set(message.id, message); // one may come both live and in the history
  const sorted = [...messages.values()].sort((a, b) => a.id - b.id);
  $("#messages").replaceChildren(...sorted.map(lineOf));
}

function lineOf({ sender, to, text }) {
  const line = document.createElement("li");
  const names = document.createElement("b");
  names.append(to ? `${sender} to ${to}: ` : `${sender}: `);
  line.append(names, text); // as text, never as HTML
  return line;
}

async function start() {
  const session = await fetch("/session", { method: "POST" });
  if (session.status === 401) return showLogin();
  const { user, gateway } = await session.json();
  const { connect, encodeUser, Unauthorized } = await import(`${gateway}/majula/client.js`);
  let isSubscribed = false;

  // The client calls this before it connects, and before its token expires.
  async function token() {
    const response = await fetch("/token", { method: "POST" });
    if (response.status === 401) throw new Unauthorized("logged out"); // the client then closes itself
    if (!response.ok) throw new Error(`/token answered ${response.status}`); // a connected client asks again
    return response.text();
  }

  function onState({ name }) {
    if (name !== "slow") $("#state").textContent = name;
    if (!isSubscribed) return;
    if (name === "connected" || name === "slow") catchUp();
    if (name === "closed") showLogin(); // logged out, or logged in as another user
  }

  // A topic does not keep messages for a page that is away.
  const catchUp = () => client.call("chat.history", { direct }).then(showMessages, showProblem);

  $("#user").textContent = user;
  const client = await connect(gateway.replace(/^http/, "ws"), { token, onState, timeoutMs: 30_000 });
  const topic = direct ? `chat.user.${encodeUser(user)}` : "chat.room";
  await client.subscribe(topic, ({ payload }) => showMessages([payload]), { sync: true });
  isSubscribed = true;
  await catchUp();

  $("form").onsubmit = (event) => {
    event.preventDefault();
    const text = fields.text.value;
    fields.text.value = "";
    $("#problem").textContent = "";
    client.call("chat.say", { text, to: fields.to?.value }).catch((error) => {
      fields.text.value ||= text;
      showProblem(error);
    });
  };
  $("#send").disabled = false;
  return client;
}

// The other tabs would notice a login or logout only when they next ask for a token.
const logins = new BroadcastChannel("login");
logins.onmessage = () => location.reload();

async function logOut() {
  const response = await fetch("/logout", { method: "POST" });
  if (!response.ok) throw new Error("The logout has failed. Try again.");
  logins.postMessage(null);
  showLogin();
}

$("#logout").onclick = () => logOut().catch(showProblem);

export const started = start();
started.catch(showProblem);
