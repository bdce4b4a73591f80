// A real cluster on loopback for each test, and consoles that are connected to it.
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { test as base, expect, type Page } from "@playwright/test";

const binary = (name: string) => join(process.env.QUORATE_BIN_DIR ?? "", name);
export const base64 = (data: string | Buffer) => Buffer.from(data).toString("base64");

async function freeUrls(count: number): Promise<string[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const urls = servers.map((server) => `http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return urls;
}

export class Cluster {
  readonly members: ChildProcess[] = [];
  private readonly clients: ChildProcess[] = [];
  urls: string[] = [];

  constructor(readonly dir: string) {}

  async start(count = 1): Promise<void> {
    const all = await freeUrls(2 * count);
    const peers = all.slice(count);
    this.urls = all.slice(0, count);
    for (const [number, url] of this.urls.entries()) {
      const peer = peers[number] ?? "";
      const flags = {
        name: `main-${number}`,
        "data-dir": join(this.dir, `main-${number}`),
        "listen-client-urls": url,
        "advertise-client-urls": url,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": peers.map((peer, number) => `main-${number}=${peer}`).join(","),
        "history-retention": "24h",
        "max-txn-ops": "10000",
        "bcrypt-cost": "4",
        "enable-v2": "true",
      };
      const args = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
      this.members.push(spawn(binary("quorate"), args, { stdio: "ignore" }));
    }
    await expect(() => this.ctl("endpoint", "health")).toPass();
  }

  async ctl(...args: string[]): Promise<string> {
    return (await promisify(execFile)(binary("quoratectl"), [`--endpoints=${this.urls.join(",")}`, ...args])).stdout;
  }

  async enableAuth(...commands: string[]): Promise<void> {
    for (const command of ["user add root:r", "user grant-role root root", ...commands, "auth enable"])
      await this.ctl(...command.split(" "));
  }

  /** Starts a command that runs until the test ends. */
  run(...args: string[]) {
    const child = spawn(binary("quoratectl"), [`--endpoints=${this.urls.join(",")}`, ...args], {
      stdio: ["ignore", "pipe", "ignore"],
    });
    this.clients.push(child);
    return child;
  }

  /** Puts keys in one revision, through the JSON gateway. Authentication must be disabled. */
  async put(...pairs: [string | Buffer, string | Buffer][]): Promise<void> {
    const success = pairs.map(([key, value]) => ({ requestPut: { key: base64(key), value: base64(value) } }));
    const response = await fetch(`${this.urls[0] ?? ""}/v3/kv/txn`, {
      method: "POST",
      body: JSON.stringify({ success }),
    });
    expect(response.status, await response.text()).toBe(200);
  }

  /** Starts a console, opens it, and returns the URL that it printed. */
  async open(page: Page, ...args: string[]): Promise<string> {
    const [line] = (await once(this.run("ui", "--port=0", ...args).stdout, "data")) as [Buffer];
    const url = line.toString().trim();
    await page.goto(url);
    await expect(page.getByRole("navigation")).toBeVisible();
    return url;
  }

  async stop(): Promise<void> {
    const running = [...this.clients, ...this.members].filter(
      (child) => child.exitCode === null && child.signalCode === null,
    );
    await Promise.all(running.map((child) => (child.kill("SIGKILL") ? once(child, "exit") : Promise.resolve())));
  }
}

/** Each test fails on an uncaught error, a dialog that a script opened, or a violation of the content security policy. */
export const test = base.extend<{ cluster: Cluster }>({
  cluster: async ({ page }, provide) => {
    const problems: string[] = [];
    page.on("pageerror", (error) => problems.push(error.message));
    page.on("dialog", (dialog) => problems.push(dialog.message()));
    page.on("console", (message) => {
      if (/Content Security Policy|Trusted/.test(message.text())) problems.push(message.text());
    });
    const cluster = new Cluster(await mkdtemp(join(tmpdir(), "quorate-console-")));
    await provide(cluster);
    await cluster.stop();
    await rm(cluster.dir, { recursive: true });
    expect(problems).toEqual([]);
  },
});

/** Goes to a page of the open console. */
export async function visit(page: Page, name: string, parameters: Record<string, string> = {}): Promise<void> {
  await page.goto(new URL(`#/${name}?${new URLSearchParams(parameters).toString()}`, page.url()).href);
}

type Field = [number, string | Buffer];

/** A protobuf message of length-delimited fields with numbers below 16 and lengths below 16,384. */
export function message(...fields: Field[]): Buffer {
  return Buffer.concat(
    fields.flatMap(([number, content]) => {
      const bytes = Buffer.from(content);
      const length = bytes.length < 128 ? [bytes.length] : [(bytes.length % 128) + 128, bytes.length >> 7];
      return [Buffer.from([(number << 3) | 2, ...length]), bytes];
    }),
  );
}

/** An object of the core API, as the Kubernetes API server stores it. */
export function kubernetesObject(kind: string, namespace: string, name: string, ...fields: Field[]): Buffer {
  const object = message([1, message([1, name], [3, namespace])], ...fields);
  return Buffer.concat([Buffer.from("k8s\0"), message([1, message([1, "v1"], [2, kind])], [2, object])]);
}
