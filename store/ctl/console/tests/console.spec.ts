// Uses the console in Chromium, against real members.
import { get } from "node:http";
import { expect } from "@playwright/test";
import axe from "axe-core";
import { base64, kubernetesObject, message, test, visit } from "./cluster";

test("the cluster page shows the members, a lost member, and backups", async ({ page, cluster }) => {
  await cluster.start(3);
  await cluster.put(["/a", "1"]);
  await cluster.ctl("backup", "create", `file://${cluster.dir}`);
  await cluster.open(page, `--backups=file://${cluster.dir}`);
  const members = page.getByRole("region", { name: "Members" });
  await expect(members.getByText("Leader", { exact: true })).toHaveCount(1);
  await expect(members.getByText("Follower")).toHaveCount(2);
  await expect(page.getByRole("region", { name: "Health" })).toContainText("Healthy");
  await expect(page.getByRole("region", { name: "Backups" })).toContainText("not verified");
  cluster.members[0]?.kill("SIGKILL");
  await expect(page.getByRole("region", { name: "Health" })).toContainText(/Degraded.*2 of 3/);
});

test("a deleted prefix is found, previewed and restored after a compaction, and the undo is undone", async ({
  page,
  cluster,
}) => {
  await cluster.start();
  await cluster.put(["/c/a", "one"], ["/c/b", "two"], ["/c/c", "three"]);
  await cluster.open(page, "--allow-writes");
  await visit(page, "changes");
  await expect(page.getByRole("heading", { name: "3 changes" })).toBeVisible();
  await cluster.ctl("del", "/c/", "--prefix");
  await cluster.put(["/c/c", "newer"]);
  await cluster.ctl("compaction", "4", "--physical");
  await page.getByRole("button", { name: "delete /c/a at 3" }).click();
  await expect(page.getByRole("group", { name: "Difference" })).toHaveText("one");
  await page.getByRole("button", { name: "Revert revision 3" }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText(/create 2.*skip 1.*\/c\/c.*a later change \(revision 4/);
  await dialog.getByRole("button", { name: "Change 2 keys" }).dblclick();
  await expect(dialog).toContainText("changed 2 keys");
  expect(await cluster.ctl("get", "/c/", "--prefix", "--print-value-only")).toBe("one\ntwo\nnewer\n");
  await dialog.getByRole("button", { name: "Undo this undo" }).click();
  await dialog.getByRole("button", { name: "Change 2 keys" }).click();
  await expect(dialog).toContainText("changed 2 keys");
  expect(await cluster.ctl("get", "/c/", "--prefix", "--print-value-only")).toBe("newer\n");
  await page.goBack();
  await expect(dialog).toBeHidden();
});

test.describe("in another time zone", () => {
  test.use({ timezoneId: "America/New_York" });
  test("a typed time is in the zone in which times are shown", async ({ page, cluster }) => {
    await cluster.start();
    await cluster.open(page);
    await visit(page, "changes");
    await page.getByLabel("After").fill("2026-01-15 9:30");
    await page.keyboard.press("Enter");
    await expect(page.getByLabel("After")).toHaveValue("2026-01-15T14:30:00Z");
  });
});

test("hostile keys and values stay text, and each key has a link that works", async ({ page, cluster }) => {
  await cluster.start();
  const markup = `<img src=x onerror="alert(1)"><script>alert(2)</script>`;
  const keys: [string | Buffer, string][] = [
    [markup.replace("/", "|"), markup.replace("/", "|")],
    ["javascript:alert(3)", "javascript:alert(3)"],
    ["a&prefix=true#token=1?%00+ b", "a&prefix=true#token=1?%00+ b"],
    ["__proto__", "__proto__"],
    ["exe.\u202egpj", "exe.\\xe2\\x80\\xaegpj"],
    ["line\nbreak\\x41", "line\\x0abreak\\\\x41"],
    [Buffer.from([0xff, 0, 0xfe]), "\\xff\\x00\\xfe"],
    ["日本語🔑", "日本語🔑"],
    ["long".repeat(2000), "long".repeat(2000)],
  ];
  await cluster.put(...keys.map(([key], number): [string | Buffer, string] => [key, `${markup} ${number}`]));
  await cluster.open(page);
  await visit(page, "keys");
  for (const [number, [, shown]] of keys.entries()) {
    await page.getByRole("treeitem").getByText(shown, { exact: true }).click();
    await page.reload();
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(shown);
    await expect(page.getByRole("group", { name: "Value" })).toHaveText(`${markup} ${number}`);
  }
  await visit(page, "changes", { mode: "compare", from: "1" });
  await expect(page.getByRole("article")).toHaveCount(keys.length);
  await expect(page.locator("main img, main script")).toHaveCount(0);
});

test("a Kubernetes Secret is decoded, and its data reaches the browser only on request", async ({ page, cluster }) => {
  await cluster.start();
  const key = "/registry/secrets/shop/db";
  await cluster.put([
    key,
    kubernetesObject("Secret", "shop", "db", [2, message([1, "password"], [2, "hunter22"])], [3, "Opaque"]),
  ]);
  const bodies: Promise<string>[] = [];
  page.on("response", (response) => bodies.push(response.text().catch(() => "")));
  await cluster.open(page);
  await visit(page, "changes", { mode: "compare", from: "1" });
  await expect(page.getByRole("group", { name: "Difference" })).toContainText("password: (masked)");
  await visit(page, "search", { text: `hunter|${base64("hunter")}`, regex: "true", values: "true" });
  await expect(page.locator("main")).toContainText("Finished: 0 of 1 key");
  await visit(page, "keys", { key });
  const value = page.getByRole("group", { name: "Value" });
  await expect(value).toContainText(/password: \(masked\).*kind: Secret.*namespace: shop/);
  expect((await Promise.all(bodies)).join()).not.toMatch(new RegExp(`hunter22|68 75 6e|${base64("hunter22")}`));
  await page.getByRole("button", { name: "Reveal" }).click();
  await expect(value).toContainText(base64("hunter22"));
  await page.getByRole("link", { name: "Hex" }).click();
  await expect(value).toContainText("6b 38 73 00");
});

test("other origins, callers without the token, and writes to a read-only console are rejected", async ({
  page,
  cluster,
}) => {
  await cluster.start();
  await cluster.put(["/a", "1"]);
  const url = new URL(await cluster.open(page));
  expect(page.url()).not.toContain("token");
  const authorization = `Bearer ${url.hash.replace("#token=", "")}`;
  const status = (headers: Record<string, string>) =>
    new Promise((resolve) =>
      get(`${url.origin}/api/tree`, { headers }, (response) => resolve(response.resume().statusCode)),
    );
  expect(await status({ authorization })).toBe(200);
  expect(await status({})).toBe(401);
  expect(await status({ authorization: "Bearer 0" })).toBe(401);
  expect(await status({ authorization, host: "rebound.example" })).toBe(403);
  expect(await status({ authorization, origin: "http://127.0.0.1:1" })).toBe(403);
  const post = (path: string, data: object) =>
    page.request.post(`${url.origin}/api/${path}`, { data, headers: { authorization } });
  const plan = await post("undo/plan", { selection: { key: "/a", from: "1" }, force: false, lostLease: "skip" });
  for (const path of ["edit/apply", "lease/revoke", "access/change"])
    expect((await post(path, { original: ["/a", 2] })).status()).toBe(403);
  expect((await post("undo/apply", { id: ((await plan.json()) as { id: string }).id })).status()).toBe(403);
  expect(await cluster.ctl("get", "/a", "--print-value-only")).toBe("1\n");
});

test("a user sees only the keys that its roles permit", async ({ page, cluster }) => {
  await cluster.start();
  await cluster.put(
    ["/app/a", "mine"],
    ["/other/b", "theirs"],
    ["/one", "1"],
    ["/one2", "2"],
    ["/r2", "3"],
    ["/r5", "4"],
  );
  await cluster.enableAuth(
    "user add app:a",
    "role add app",
    "role grant-permission app read /app/ --prefix",
    "role grant-permission app read /one",
    "role grant-permission app read /r1 /r5",
    "user grant-role app app",
  );
  const denied: string[] = [];
  page.on("response", (response) => response.ok() || denied.push(response.url()));
  await cluster.open(page, "--user=app:a");
  for (const [name, text] of [
    ["", "Healthy"],
    ["changes", "/app/a"],
    ["top", "root role"],
    ["leases", "root role"],
    ["search", "3 of 3 keys searched/app/a/one/r2"],
    ["keys", "You may read/app/"],
  ] as const) {
    await visit(page, name);
    await expect(page.locator("main")).toContainText(text);
  }
  expect(denied).toEqual([]);
  await expect(page.getByRole("treeitem")).toHaveCount(1);
  await expect(page.getByRole("heading", { name: "1 change" })).toBeVisible();
  await visit(page, "keys", { key: "/other/b" });
  await expect(page.getByRole("alert")).toHaveText(/permission denied/);
  await cluster.open(page, "--user=root:r");
  await visit(page, "access");
  await expect(page.getByRole("region", { name: "Roles" })).toContainText("readprefix/app/");
});

test("the console works with the keyboard, and every page is accessible in both themes", async ({ page, cluster }) => {
  await cluster.start();
  await cluster.put(["/a/x", '{"n": 1}'], ["/b/y", "2"]);
  const lease = (await cluster.ctl("lease", "grant", "600")).split(" ")[1] ?? "";
  await cluster.ctl("put", "/b/z", "3", `--lease=${lease}`);
  await cluster.open(page, "--allow-writes");
  await page.keyboard.press("2");
  await expect(page.getByRole("treeitem")).toHaveCount(3);
  for (const key of ["/", "Tab", "ArrowDown", "ArrowRight"]) await page.keyboard.press(key);
  await expect(page.getByRole("treeitem", { name: /^x/ })).toBeVisible();
  for (const key of ["ArrowDown", "Enter"]) await page.keyboard.press(key);
  await expect(page.getByRole("group", { name: "Value" })).toContainText('"n": 1');
  const views: [string, Record<string, string>, string][] = [
    ["", {}, "Leader"],
    ["keys", { key: "/a/x" }, '"n"'],
    ["changes", {}, "/b/z"],
    ["changes", { mode: "compare", from: "1" }, "No other keys"],
    ["top", {}, "Prefixes"],
    ["leases", { id: lease }, "/b/z"],
    ["access", {}, "No users"],
    ["search", { values: "true" }, "Finished"],
  ];
  for (const [name, parameters, text] of views) {
    await visit(page, name, parameters);
    await expect(page.locator("main")).toContainText(text);
    await page.evaluate(axe.source);
    for (const colorScheme of ["light", "dark"] as const) {
      await page.emulateMedia({ colorScheme });
      const { violations } = await page.evaluate(() =>
        (window as unknown as { axe: typeof axe }).axe.run({ preload: false }),
      );
      expect(violations.map(({ id, nodes }) => `${name} ${colorScheme} ${id}: ${nodes[0]?.html ?? ""}`)).toEqual([]);
    }
  }
});

test("the tree of a million keys loads only what is visible", async ({ page, cluster }) => {
  test.setTimeout(900_000);
  await cluster.start();
  // Half of the keys are in one level, and half in 5,000 levels.
  const name = (number: number) =>
    number < 500_000 ? `/flat/${String(number).padStart(6, "0")}` : `/nested/${Math.floor(number / 100)}/${number}`;
  for (let start = 0; start < 1_000_000; start += 5000) {
    await cluster.put(...Array.from({ length: 5000 }, (_, offset): [string, string] => [name(start + offset), "v"]));
  }
  let pages = 0;
  page.on("request", (request) => (pages += Number(request.url().includes("/api/tree"))));
  await cluster.open(page);
  await visit(page, "keys");
  await expect(page.getByRole("treeitem")).toHaveText([/1,000,000/, /flat\/500,000/, /nested\/500,000/]);
  await page.getByRole("treeitem", { name: /flat/ }).click();
  await expect(async () => {
    await page.getByRole("tree").evaluate((tree) => tree.scrollBy(0, 4000));
    await expect(page.getByRole("treeitem", { name: /^00[1-9]/ }).first()).toBeVisible({ timeout: 200 });
  }).toPass({ intervals: [0] });
  expect(await page.getByRole("treeitem").count()).toBeLessThan(100);
  await page.getByLabel("Find by prefix").fill("/flat/49999");
  await page.keyboard.press("Enter");
  await expect(page.getByRole("treeitem")).toHaveCount(10);
  await page.getByRole("treeitem", { name: /499999/ }).click();
  await expect(page.getByRole("group", { name: "Value" })).toHaveText("v");
  expect(pages).toBeLessThan(100);
  await visit(page, "changes");
  await page.getByRole("button", { name: "Skip the rest of revision 201" }).click();
  await expect(page.getByRole("button", { name: "Skip the rest of revision 200" })).toBeVisible();

  await visit(page, "search", { text: "/999999$", regex: "true" });
  const results = page.getByRole("region", { name: "Results" });
  await results.getByRole("button", { name: "Stop" }).click();
  await expect(results).toContainText("Stopped: 0 of");
  await results.getByRole("button", { name: "Continue" }).click();
  await expect(results).toContainText("Finished: 1 of 1,000,000 keys", { timeout: 300_000 });
});
