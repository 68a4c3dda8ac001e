// Starts real members and a real browser. All of them talk only to this machine.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, openSync, rmSync } from "node:fs";
import { createServer as createHttpServer } from "node:http";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { promisify } from "node:util";
import { chromium } from "playwright-core";

export const run = promisify(execFile);
export const folder = mkdtempSync(join(tmpdir(), "holdfast-console-"));
const processes = [];

process.on("exit", () => {
  for (const member of processes) member.kill("SIGKILL");
  rmSync(folder, { recursive: true, maxRetries: 5 });
});

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

/** Starts the members m1, m2 and so on. `ctl` and `put` call the one with the index `called`. */
export async function startCluster(size, flags, { scheme = "http", ctlFlags = [], called = 0, env = {} } = {}) {
  const ports = await freePorts(2 * size);
  const urls = ports.slice(0, size).map((port) => `${scheme}://127.0.0.1:${port}`);
  const peers = ports.slice(size).map((port) => `http://127.0.0.1:${port}`);
  function start(at) {
    const url = urls[at];
    const data = join(folder, String(ports[at]));
    const args = [
      `--name=m${at + 1}`,
      `--data-dir=${data}`,
      `--listen-client-urls=${url}`,
      `--advertise-client-urls=${url}`,
      `--listen-peer-urls=${peers[at]}`,
      `--initial-advertise-peer-urls=${peers[at]}`,
      `--initial-cluster=${peers.map((peer, other) => `m${other + 1}=${peer}`)}`,
      "--bcrypt-cost=4",
      "--unsafe-no-fsync",
    ];
    const member = spawn(process.env.HOLDFAST, [...args, ...flags], {
      env: { ...process.env, ...env },
      stdio: ["ignore", "ignore", openSync(`${data}.log`, "a")],
    });
    member.unref();
    processes.push(member);
    return member;
  }
  const members = urls.map((_, at) => start(at));
  async function ctl(...lines) {
    for (const line of lines) {
      await run(process.env.HOLDFAST, [
        "ctl",
        `--endpoints=${urls[called]}`,
        "--command-timeout=60s",
        ...ctlFlags,
        ...line.split(" "),
      ]);
    }
  }
  async function call(path, request) {
    const answer = await fetch(`${urls[called]}/v3/${path}`, { method: "POST", body: JSON.stringify(request) });
    if (!answer.ok) throw new Error(await answer.text());
  }
  const base64 = (bytes) => Buffer.from(bytes).toString("base64");
  await ctl("get ready");
  return {
    urls,
    members,
    ctl,
    call,
    peers,
    async restart(at, meanwhile = () => {}) {
      members[at].ref();
      members[at].kill("SIGTERM");
      await once(members[at], "exit");
      await meanwhile();
      members[at] = start(at);
    },
    put: (key, value, lease) => call("kv/put", { key: base64(key), value: base64(value), lease }),
  };
}

/** Starts `ctl console`, and returns its address. */
export async function startConsole(flags) {
  const command = spawn(process.env.HOLDFAST, ["ctl", "console", "--command-timeout=60s", ...flags], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  command.unref();
  processes.push(command);
  const [printed] = await once(command.stdout, "data");
  command.stdout.unref();
  return /http:\S+/.exec(printed)[0];
}

/** Starts a small S3 server with any bucket. Returns the variables that lead a member to it. */
export async function startBucket() {
  const objects = new Map();
  const server = createHttpServer(async (request, answer) => {
    const { pathname, searchParams: query } = new URL(request.url, "http://bucket");
    const [name, body] = [decodeURIComponent(pathname).split("/").slice(2).join("/"), await buffer(request)];
    const end = (status, content = "") =>
      answer.writeHead(status, { etag: '"1"', "content-length": content.length }).end(content);
    if (query.has("list-type")) return end(200, listing(objects, query));
    if (request.method === "PUT" && request.headers["if-none-match"] && objects.has(name)) return end(412);
    if (request.method === "PUT") objects.set(name, body);
    if (request.method === "DELETE") objects.delete(name);
    if (["PUT", "DELETE"].includes(request.method)) return end(200);
    answer.setHeader("last-modified", new Date().toUTCString());
    return objects.has(name) ? end(200, objects.get(name)) : end(404);
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const env = {
    AWS_ENDPOINT_URL: `http://127.0.0.1:${server.address().port}`,
    AWS_ALLOW_HTTP: "true",
    AWS_ACCESS_KEY_ID: "test",
    AWS_SECRET_ACCESS_KEY: "test",
    AWS_REGION: "us-east-1",
  };
  return { env, server };
}

function listing(objects, query) {
  const [prefix, delimiter, after] = ["prefix", "delimiter", "start-after"].map((name) => query.get(name) ?? "");
  const names = [...objects.keys()].sort().filter((name) => name.startsWith(prefix) && name > after);
  const rows = names.map((name) => {
    const end = delimiter ? name.indexOf(delimiter, prefix.length) : -1;
    if (end >= 0) return `<CommonPrefixes><Prefix>${name.slice(0, end + 1)}</Prefix></CommonPrefixes>`;
    const facts = `<Size>${objects.get(name).length}</Size><LastModified>${new Date().toISOString()}</LastModified>`;
    return `<Contents><Key>${name}</Key>${facts}</Contents>`;
  });
  return `<ListBucketResult>${[...new Set(rows)].sort().join("")}</ListBucketResult>`;
}

export function startBrowser() {
  const args = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  return chromium.launch({ executablePath: process.env.BROWSER, args });
}
