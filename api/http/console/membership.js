// Inviting and removing a machine, and the open invites. Only the authority has them; elsewhere they say where to go.
import { html } from "./vendor/htm-preact.js";
import { useAnswer } from "./api.js";
import { NAME } from "./fields.js";
import { Panel } from "./table.js";
import { Copy, text } from "./values.js";

// What stands instead of the form. `answer` and `error` are those of `cluster.identity`; if it is not known, the node decides.
function elsewhere({ answer, error }, command) {
  if (answer ? answer.is_authority : error?.code !== "not_found") return null;
  if (answer?.mode !== "authority") {
    return html`<p>This node has no authority that admits and removes machines: its configuration says whom it trusts.</p>
      <p>To begin a mesh with invites, run this on a machine that the others can reach:</p><${Copy} value="majula up --public HOST" />`;
  }
  const place = answer.authority ? html`<strong>${answer.authority}</strong>` : "the machine that began the mesh";
  return html`<p>Only the authority can do this. Use the console of ${place}, or run there:</p><${Copy} value=${command} />`;
}

function steps({ invite: id, invitation, secret, node_id, uses, expires }) {
  return html`<ol class="steps">
    <li>Install Majula on ${uses > 1 ? "each machine" : node_id || "the machine"}, and run there:
      <${Copy} value=${invitation ? "majula join" : "majula node join ADDRESS FILE"} />
      ${!invitation && html`<small>ADDRESS is a gateway of this node, FILE the configuration of the new one.</small>`}
    </li>
    <li>Paste this invite when it asks:<${Copy} value=${invitation || secret} /></li>
  </ol>
  <p class="faint">It admits ${uses > 1 ? `${uses} machines` : "one machine"} until ${text("expires", expires)}. Keep it secret; it is not shown again.
    Under Access, you can revoke it: its id is ${id}.</p>`;
}

export const invite = (identity, machines) => ({
  label: "Invite",
  operation: "cluster.invite",
  command: "majula invite",
  summary: "Let another machine join this mesh.",
  instead: () => elsewhere(identity, "majula invite"),
  asked: { node_id: ["Name of the machine", "Or a pattern, such as `garage-*`. If empty, it joins under its host name.", { kind: NAME }] },
  rare: { expires_in_s: ["Valid for"], uses: ["Number of machines", "For more than one, give a pattern or no name."] },
  notices: ({ node_id }) => [
    machines.some(({ node }) => node === node_id) && `A machine is named ${node_id} already. Remove it before another one joins under this name.`,
  ],
  result: steps,
});

const revocation = {
  label: "Revoke",
  operation: "cluster.revoke_invite",
  given: ({ id }) => ({ invite: id }),
  confirm: ({ id, name }) => `Revoke the invite ${id}${name && ` for ${name}`}? No machine can join with it any more.`,
  notices: ({ used_by }) => [used_by.length && `Joined with it: ${used_by.join(", ")}. Only Remove, under Machines, shuts a machine out.`],
  result: ({ invite: id }) => html`<p>The invite ${id} is revoked.</p>`,
};

export function Invites({ node, act }) {
  const identity = useAnswer("cluster.identity", { node });
  if (identity.answer?.mode !== "authority" && identity.error?.status !== 403) return null;
  const instead = elsewhere(identity, "majula invites");
  if (instead) return html`<section aria-label="Invites"><header><h2>Invites</h2></header><div class="empty">${instead}</div></section>`;
  return html`<${Panel} title="Invites" read="cluster.invites" columns="id name uses_left used_by expires made_by" empty="No invite is open."
    rows=${(line) => ({ ...line, id: line.invite, name: line.node_id })} rowActions=${[revocation]} node=${node} act=${act} />`;
}

function leftToDo({ node_id, keys, new_keys = [], unconfirmed = [], raft_groups }) {
  return [
    unconfirmed.length && `Not confirmed by ${unconfirmed.join(", ")}. They may accept ${node_id} until they learn of the removal.`,
    keys.length > 1 && new_keys.length && `${keys.length} machines have had this name, and all are removed, the latest too.`,
    !raft_groups && `Raft groups could not be checked: see whether ${node_id} is a member.`,
    ...(raft_groups ?? []).map((group) => `It still votes in the Raft group ${group}: see \`majula raft members remove\`.`),
  ];
}

export const removal = (identity) => ({
  label: "Remove",
  operation: "cluster.remove",
  summary: "Shut a machine out of the mesh.",
  given: ({ node }) => ({ node_id: node }),
  instead: ({ node }) => elsewhere(identity, `majula nodes remove ${node}`),
  confirm: ({ node }) => `Remove ${node} for good? Its connections end, and no machine accepts its key again.`,
  notices: leftToDo,
  result: ({ node_id, confirmed = [] }) => html`<p>${node_id} is removed. Confirmed by ${confirmed.join(", ") || "no machine"}.</p>`,
});
