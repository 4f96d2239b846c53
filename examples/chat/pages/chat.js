// The script of room.html and direct.html.
const $ = (selector) => document.querySelector(selector);
const fields = $("form").elements;
const direct = "to" in fields;
const PAGE_MESSAGES = 50;

const showLogin = () => location.replace("/");
const showProblem = (error) => ($("#problem").textContent = error.message);

function lineOf({ payload: { sender, to, text } }) {
  const line = document.createElement("li");
  const names = document.createElement("b");
  names.append(to ? `${sender} to ${to}: ` : `${sender}: `);
  line.append(names, text); // as text, never as HTML
  return line;
}

function gapLine() {
  const line = document.createElement("li");
  line.className = "gap";
  line.append("Messages may be missing here.");
  return line;
}

// The last messages, and then the new ones. After an outage, the loop goes on where it was.
async function showMessages(log, topic) {
  const onGap = () => $("#messages").append(gapLine());
  const follower = await log.follow(topic, { last: PAGE_MESSAGES, onGap, timeoutMs: Infinity });
  $("#waiting").hidden = true;
  setInterval(() => ($("#waiting").hidden = !follower.problem), 1000);
  let isFirst = true;
  for await (const message of follower) {
    $("#messages").append(lineOf(message));
    if (isFirst) offerEarlier(log, topic, message.cursor);
    isFirst = false;
  }
}

function offerEarlier(log, topic, before) {
  const button = $("#earlier");
  button.hidden = false;
  button.onclick = async () => {
    button.disabled = true; // a second click would show the same messages again
    try {
      const earlier = await log.history(topic, { before, limit: PAGE_MESSAGES });
      if (earlier.gap) $("#messages").prepend(gapLine());
      $("#messages").prepend(...earlier.messages.map(lineOf));
      before = earlier.cursor;
      button.hidden = !earlier.hasMore;
    } catch (error) {
      showProblem(error);
    }
    button.disabled = false;
  };
}

async function start() {
  const session = await fetch("/session", { method: "POST" });
  if (session.status === 401) return showLogin();
  const { user, gateway } = await session.json();
  const { connect, encodeUser, Unauthorized } = await import(`${gateway}/majula/client.js`);

  // The client calls this before it connects, and before its token expires.
  async function token() {
    const response = await fetch("/token", { method: "POST" });
    if (response.status === 401) throw new Unauthorized("logged out"); // the client then closes itself
    if (!response.ok) throw new Error(`/token answered ${response.status}`); // a connected client asks again
    return response.text();
  }

  $("#user").textContent = user;
  const onState = ({ name }) => ($("#state").textContent = name);
  const client = await connect(gateway.replace(/^http/, "ws"), { token, onState, timeoutMs: 30_000 });
  client.closed.then(showLogin); // logged out, or logged in as another user
  const topic = direct ? `chat.user.${encodeUser(user)}` : "chat.room";
  showMessages(client.store("chat"), topic).catch(showProblem);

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
