// Takes the screenshots of the README and the manual, into the directory QUORATE_PICTURES. The data is made up.
import { join } from "node:path";
import { expect } from "@playwright/test";
import { kubernetesObject, message, test, visit } from "./cluster";

const directory = process.env.QUORATE_PICTURES;

test("screenshots of a mistake and its undo", async ({ page, cluster }) => {
  test.skip(directory === undefined, "QUORATE_PICTURES is not set");
  const shoot = async (name: string, colorScheme: "light" | "dark") => {
    await page.emulateMedia({ colorScheme });
    await page.mouse.move(700, 0);
    await page.screenshot({ path: join(directory ?? "", `console-${name}.png`) });
  };
  await cluster.start(3);
  const entry = (name: string, value: string): [number, Buffer] => [2, message([1, name], [2, value])];
  for (const namespace of ["billing", "kube-system", "search", "shop"]) {
    for (const name of ["cart", "checkout", "frontend"]) {
      const data = [
        entry("LOG_LEVEL", "info"),
        entry("UPSTREAM", `https://${name}.${namespace}.svc:8443`),
        entry("app.conf", "workers = 8\ntimeout = 30s\nretries = 3\n"),
      ];
      await cluster.put(
        [`/registry/configmaps/${namespace}/${name}`, kubernetesObject("ConfigMap", namespace, name, ...data)],
        [
          `/registry/secrets/${namespace}/${name}`,
          kubernetesObject("Secret", namespace, name, entry("token", "example")),
        ],
      );
    }
  }
  for (const user of ["root", "deploy", "oncall", "cleanup-job"]) {
    await cluster.ctl("user", "add", `${user}:example`);
    await cluster.ctl("user", "grant-role", user, "root");
  }
  await cluster.ctl("auth", "enable");
  const as = (user: string, ...args: string[]) => cluster.ctl(`--user=${user}:example`, ...args);
  const config = (replicas: number, image: string) =>
    JSON.stringify({ image: `shop:${image}`, replicas, timeout: "30s", regions: ["eu-west", "us-east"] });
  for (const name of ["cart", "checkout", "frontend", "search"])
    await as("deploy", "put", `/config/shop/${name}`, config(3, "2.4.1"));
  await as("root", "backup", "create", `file://${cluster.dir}`);
  await as("root", "backup", "verify", `file://${cluster.dir}`);
  await as("deploy", "put", "/config/shop/checkout", config(6, "2.5.0"));
  await as("cleanup-job", "del", "/config/shop/", "--prefix");
  await as("deploy", "put", "/config/shop/search", config(2, "2.5.0"));

  await cluster.open(page, "--user=oncall:example", "--allow-writes", `--backups=file://${cluster.dir}`);
  await expect(page.locator("main")).toContainText(/Healthy.*No problems.*verified/s);
  for (let sample = 0; sample < 10; sample++) await page.waitForResponse(/sample/);
  await shoot("cluster", "light");
  await visit(page, "keys", { key: "/registry/configmaps/shop/checkout" });
  await expect(page.getByRole("treeitem", { selected: true })).toBeVisible();
  await shoot("keys", "dark");
  await visit(page, "changes", { key: "/config/" });
  await page.getByRole("button", { name: /^update/ }).click();
  await expect(page.getByRole("group", { name: "Difference" })).toBeVisible();
  await shoot("changes", "light");
  await page
    .getByRole("button", { name: /^delete/ })
    .first()
    .click();
  await page.getByRole("button", { name: /^Revert/ }).click();
  await page
    .getByRole("dialog")
    .getByRole("button", { name: /checkout/ })
    .click();
  await expect(page.getByRole("dialog").getByRole("group", { name: "Difference" })).toHaveCount(2);
  await shoot("undo", "dark");
});
