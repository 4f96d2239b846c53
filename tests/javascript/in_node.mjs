// The driver in Node.js: a line of standard input is a request, a line of standard output an answer.
import { createRequire } from "node:module";
import process from "node:process";
import { createInterface } from "node:readline";
import * as majula from "../../api/javascript/src/index.js";
import { Driver } from "./driver.mjs";

const requireInPackage = createRequire(new URL("../../api/javascript/", import.meta.url));
const driver = new Driver(majula, process.argv.includes("ws") ? { WebSocket: requireInPackage("ws") } : {});
process.on("unhandledRejection", driver.reporter("unhandled rejection"));
process.on("uncaughtException", driver.reporter("uncaught error"));

const requests = createInterface({ input: process.stdin });
requests.on("line", async (request) => process.stdout.write(`${await driver.answer(request)}\n`));
requests.on("close", () => process.exit());
