// Tests of functions that need no browser.
import { expect, test } from "@playwright/test";
import { absolutePoint } from "../src/format";

test("a date that does not exist is not moved to the next month", () => {
  expect(absolutePoint("2027-02-30 01:00")).toBe("2027-02-30 01:00");
  expect(absolutePoint("2027-02-15 01:00")).toMatch(/^2027-02-1[45]T.*Z$/);
});
