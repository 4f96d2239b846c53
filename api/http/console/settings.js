// The configuration as a list of settings, such as `limits.messages_per_s`, and the change of one of them.
import { ask, failure } from "./api.js";
import { ANY, LIKE_JSON, LINES, NAME, NUMBER, unquoted } from "./fields.js";

const BOOLEANS = new Map([["yes", true], ["true", true], ["no", false], ["false", false]]);

const isSection = (value) => value?.constructor === Object;
// As `config.change` takes it. Token issuers may share a name, and go by position.
const entryName = (entry, at, [section]) => String(section === "token_issuers" ? at : entry.port ?? entry.name ?? entry.id ?? entry.group ?? at);

function written(value) {
  if (Array.isArray(value)) return LINES.write(value.map(String));
  return typeof value === "boolean" ? (value ? "yes" : "no") : NAME.write(value?.rawJSON ?? value ?? "");
}

export function settingsOf(given, path = []) {
  if (isSection(given)) return Object.entries(given).flatMap(([key, one]) => settingsOf(one, [...path, key]));
  if (Array.isArray(given) && isSection(given[0])) return given.flatMap((one, at) => settingsOf(one, [...path, entryName(one, at, path)]));
  return [{ setting: path.join("."), value: written(given), path, given }];
}

// The present value says whether text or a list is meant. The node reads units, and refuses what does not fit.
function read(typed, present) {
  if (Array.isArray(present) || typed.includes("\n")) return LINES.read(typed).map((line) => read(line, present?.[0] ?? ""));
  if (typeof present === "string") return typed;
  return BOOLEANS.get(typed.toLowerCase()) ?? (/^-?\d+(\.\d+)?$/.test(typed) ? NUMBER.read(typed) : typed);
}

// Pasted JSON gives a whole section or list, such as the settings of a bridge, which are valid only together.
function valueOf(typed, present) {
  try {
    if (LIKE_JSON.test(typed) || typed === "[]") return ANY.read(typed);
    return read(Array.isArray(present) || typed.includes("\n") ? typed : unquoted(typed), present);
  } catch (error) {
    throw failure("invalid_request", `Value ${error.message}`);
  }
}

// With the revision, the node refuses a change whose preview is outdated.
export async function changedSetting({ setting, value }, row, node) {
  const { revision, document } = await ask("config.show", { node, defaults: true });
  const name = setting ?? row.setting;
  const settings = settingsOf(document);
  const { path, given } = settings.find((one) => one.setting === name) ?? (setting ? { path: name.split(".") } : row);
  const isKnown = !setting || settings.some((one) => `${one.setting}.`.startsWith(`${name}.`));
  if (!value && !isKnown) throw failure("not_found", `the configuration has no setting ${name} that could return to its default`);
  return { revision, change: path.reduceRight((inner, key) => ({ [key]: inner }), value ? valueOf(value, given) : null) };
}
