import { createHmac } from "node:crypto";

const part = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

/** A token of the issuer `shop` for the user `sub`, valid for ten minutes. */
export function sign(sub, secret) {
  const content = `${part({ alg: "HS256" })}.${part({ iss: "shop", aud: "majula", sub, exp: Date.now() / 1000 + 600 })}`;
  return `${content}.${createHmac("sha256", secret).update(content).digest("base64url")}`;
}
