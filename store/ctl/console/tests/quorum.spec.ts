// The console with a password login, on a cluster that has lost its quorum.
import { expect } from "@playwright/test";
import { test, visit } from "./cluster";

test("without a quorum, it shows the survivor, the remedies and stale keys", async ({ page, cluster }) => {
  test.slow();
  await cluster.start(3);
  await cluster.put(["/a", "kept"]);
  await cluster.enableAuth();
  await cluster.open(page, "--user=root:r");
  const region = (name: string) => page.getByRole("region", { name, exact: true });
  await expect(region("Health")).toContainText("Healthy");
  await expect(region("Database size").locator("strong")).toHaveText(/\d/);
  cluster.members.slice(0, 2).forEach((member) => member.kill("SIGKILL"));
  await expect(region("Health")).toContainText("No quorum", { timeout: 60_000 });
  await expect(page.getByRole("row", { name: /main-2/ })).toContainText(/Newest log.*None/s);
  await expect(region("Findings")).toContainText(/main-2 has no leader.*bring back a majority/);
  await visit(page, "keys", { key: "/a" });
  await expect(page.getByRole("group", { name: "Value" })).toHaveText("kept");
  await expect(page.getByText("Serializable read")).toHaveCount(2);

  // A new console cannot log in.
  await cluster.open(page, "--user=root:r", "--command-timeout=2s");
  await expect(region("Health")).toContainText(/No quorum.*1 of 3/, { timeout: 60_000 });
  await expect(region("Members")).toContainText("Newest log");
});
