// Edits, imports and searches keys in Chromium, and manages leases and users.
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, type Page } from "@playwright/test";
import { base64, test, visit } from "./cluster";

async function click(page: Page, ...names: string[]): Promise<void> {
  for (const name of names) await page.getByRole("button", { name, exact: true }).click();
}

test("a key is created, validated, renamed with a lease, and deleted, each after its difference", async ({
  page,
  cluster,
}) => {
  await cluster.start();
  await cluster.open(page, "--allow-writes");
  await visit(page, "keys");
  const dialog = page.getByRole("dialog");
  await click(page, "New key…");
  for (const [key, syntax] of [
    ["/a.yaml", "YAML"],
    ["/a.json", "JSON"],
  ] as const) {
    await dialog.getByLabel("Key", { exact: true }).fill(key);
    await dialog.getByLabel("Value", { exact: true }).fill('{"n": 1');
    await click(page, "Review");
    await expect(dialog.getByRole("alert")).toContainText(`invalid ${syntax}`);
    await click(page, "Back");
  }
  await dialog.getByLabel("Value", { exact: true }).fill('{"n": 1}');
  await click(page, "Review", "Write");
  await expect(page.locator(".facts")).toContainText(/Modified2\d\d:\d\d:\d\d127\.0\.0\.1/);
  await click(page, "Edit or rename…");
  await dialog.getByLabel("rename").fill("/b");
  await dialog.getByLabel("Lease").selectOption("new");
  await click(page, "Review");
  await expect(dialog).toContainText(/delete\/a.json.*create\/b.*new lease of 3600 s/);
  await click(page, "Write");
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("/b");
  expect(await cluster.ctl("get", "", "--prefix")).toBe('/b\n{"n": 1}\n');
  await page.locator(".facts a[href*=leases]").click();
  await page.getByRole("button", { name: /Revoke lease/ }).click();
  await click(page, "Revoke");
  await expect(page.locator("main")).toContainText("was revoked");
  await cluster.put(["/c", "gone"]);
  await visit(page, "keys", { key: "/c" });
  await click(page, "Delete…", "Delete");
  await expect(dialog).toBeHidden();
  expect(await cluster.ctl("get", "", "--prefix")).toBe("");
});

test("an edit keeps hostile bytes, and overwrites neither a later change nor another key", async ({
  page,
  cluster,
}) => {
  await cluster.start();
  const [key, value] = [
    Buffer.from("<img src=x>\xff\n", "latin1"),
    Buffer.from("a\r\n\\x41\xff </textarea>", "latin1"),
  ];
  await cluster.put([key, value], ["taken", "1"]);
  await cluster.open(page, "--allow-writes");
  await visit(page, "search", { text: "</TEXTAREA", values: "true" });
  await page.getByRole("link", { name: "<img src=x>\\xff\\x0a" }).click();
  const dialog = page.getByRole("dialog");
  const rename = async (name: string) => {
    await dialog.getByLabel("rename").fill(name);
    await click(page, "Review");
  };
  await click(page, "Edit or rename…");
  await rename("taken");
  await expect(dialog.getByRole("alert")).toContainText("taken exists already");
  await click(page, "Back");
  await rename("free");
  await expect(dialog.getByRole("article")).toHaveCount(2);
  await cluster.put([key, value]);
  await click(page, "Write");
  await expect(dialog.getByRole("alert")).toContainText("changed at revision 3");
  await page.reload();
  await click(page, "Edit or rename…");
  await rename("free");
  await click(page, "Write");
  await expect(dialog).toBeHidden();
  expect(await cluster.ctl("get", "free", "-w=json")).toContain(`"${base64(value)}"`);
});

test("a prefix is exported, imported from a saved file and a directory, and deleted", async ({ page, cluster }) => {
  await cluster.start();
  await cluster.put(["/from/a", "one\ntwo"], ["/to/old", "x"]);
  await cluster.open(page, "--allow-writes");
  await visit(page, "keys", { root: "/from/" });
  const [download] = await Promise.all([page.waitForEvent("download"), click(page, "Export…", "Download")]);
  const saved = `\ufeff${(await readFile(await download.path(), "utf8")).replaceAll("\n", "\r\n")}`;
  await visit(page, "keys", { root: "/to/" });
  await click(page, "Import…");
  const choose = (text: string) =>
    page.getByLabel("YAML file").setInputFiles({ name: "k.json", mimeType: "text/plain", buffer: Buffer.from(text) });
  await page.getByLabel("Delete the keys").check();
  await choose("");
  await expect(page.getByRole("alert")).toContainText("empty");
  await choose(saved);
  await click(page, "Change 2 keys", "Done", "Import…");
  await mkdir(join(cluster.dir, "tree/b"), { recursive: true });
  await writeFile(join(cluster.dir, "tree/b/c"), "3");
  await page.getByLabel("directory").setInputFiles(join(cluster.dir, "tree"));
  await click(page, "Change 1 key", "Done");
  expect(await cluster.ctl("get", "/to/", "--prefix")).toBe("/to/a\none\ntwo\n/to/b/c\n3\n");
  await click(page, "Delete prefix…", "Delete 2 keys", "Done");
  expect(await cluster.ctl("get", "", "--prefix", "--keys-only")).toBe("/from/a\n\n");
});

test("a new user gets a role with a prefix, and loses it", async ({ page, cluster }) => {
  await cluster.start();
  await cluster.enableAuth();
  await cluster.open(page, "--allow-writes", "--user=root:r");
  await visit(page, "access");
  const submit = async (title: string, fields: Record<string, string> = {}) => {
    await click(page, title);
    for (const [label, text] of Object.entries(fields)) await page.getByRole("dialog").getByLabel(label).fill(text);
    await click(page, "Confirm");
    await expect(page.getByRole("dialog")).toBeHidden();
  };
  const read = () => cluster.ctl("--user=<b>:new", "get", "/app/a");
  await submit("Add a user", { Name: "<b>", Password: "old" });
  await submit("Set the password of <b>", { Password: "new" });
  await submit("Add a role", { Name: "app" });
  await submit("Grant a permission to app", { "Key or prefix": "/app/" });
  await click(page, "Grant a role to <b>");
  await page.getByRole("combobox").selectOption("app");
  await click(page, "Confirm");
  await expect(page.getByRole("dialog")).toBeHidden();
  await read();
  await submit("Revoke prefix /app/ from app");
  await expect(read()).rejects.toThrow("permission denied");
  for (const title of ["Revoke role app from <b>", "Delete role app", "Delete user <b>"]) await submit(title);
  expect(await cluster.ctl("--user=root:r", "user", "list")).toBe("root\n");
});

test("the search keeps v2 and v3 keys apart, and explains an invalid pattern", async ({ page, cluster }) => {
  await cluster.start();
  await cluster.put(["/three", "needle"]);
  await fetch(`${cluster.urls[0] ?? ""}/v2/keys/dir/two?value=needle&ttl=600`, { method: "PUT" });
  await cluster.open(page);
  await visit(page, "search", { text: "ne+dle", regex: "true", values: "true" });
  await expect(page.getByRole("listitem")).toHaveText("/threeneedle");
  await page.getByRole("link", { name: "v2 keys" }).click();
  await expect(page.getByRole("listitem")).toHaveText(/^\/dir\/twoExpires.*needle$/);
  await visit(page, "search", { text: "(", regex: "true" });
  await expect(page.getByRole("alert")).toContainText("unclosed group");
});
