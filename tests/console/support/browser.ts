// One Chromium page, and the steps that tests take in it.

import assert from "node:assert/strict";
import { join } from "node:path";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { options } from "./options";
import { eventually, TIMEOUT_MS } from "./process";

const WIDE = { width: 1280, height: 800 };
const NARROW = { width: 390, height: 800 };

let browser: Browser | undefined;
let errors: string[] = [];
export let page: Page;

export async function launchBrowser(): Promise<void> {
  const args = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--no-proxy-server"];
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args });
  // The secured suite serves HTTPS with a certificate of its own.
  const context = await browser.newContext({
    viewport: WIDE,
    timezoneId: "Asia/Kolkata",
    reducedMotion: "reduce",
    ignoreHTTPSErrors: true,
  });
  page = await context.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("console", (message) => /Content Security Policy|Trusted/.test(message.text()) && errors.push(message.text()));
}

export async function closeBrowser(): Promise<void> {
  await browser?.close();
}

/** Fails if a script threw or violated the content security policy since the last call. */
export function checkBrowserErrors(): void {
  const seen = errors;
  errors = [];
  assert.deepEqual(seen, []);
}

/** Waits until the page, or part of it, shows `text`. */
export async function see(text: string | RegExp, within: Locator = page.locator("body")): Promise<void> {
  const found = within.getByText(text).filter({ visible: true }).first();
  await found.waitFor().catch(async () => assert.fail(`${page.url()} does not show ${text}:\n${await page.locator("body").innerText()}`));
}

export function dialog(): Locator {
  return page.getByRole("dialog").last();
}

/** Clicks a button, in the open dialog if there is one. */
export async function click(name: string): Promise<void> {
  await (await scope()).getByRole("button", { name, exact: true }).click();
}

export async function follow(name: string): Promise<void> {
  await page.getByRole("main").getByRole("link", { name, exact: true }).first().click();
}

/** Sets the fields with these labels, in order. */
export async function fill(values: Record<string, string | boolean>): Promise<void> {
  for (const [label, value] of Object.entries(values)) {
    const field = (await scope()).getByLabel(label, { exact: true }).and(page.locator("input, select, textarea"));
    if (typeof value === "boolean") await field.setChecked(value);
    else if (await field.evaluate((element) => element.tagName === "SELECT")) await field.selectOption({ label: value });
    else await field.fill(value);
  }
}

/** Like `fill`, for the search form's folded controls. */
export async function fillOptions(values: Record<string, string | boolean>): Promise<void> {
  const toggle = page.getByRole("button", { name: "Options", exact: true });
  if ((await toggle.getAttribute("aria-expanded")) === "false") await toggle.click();
  await fill(values);
}

/** Opens a dialog, fills it in and submits it. */
export async function act(button: string, values: Record<string, string | boolean>, submit: string): Promise<void> {
  await dialog().waitFor({ state: "detached" });
  await click(button);
  await dialog().waitFor();
  await fill(values);
  await click(submit);
}

export function rows(table: string): Locator {
  return page.getByRole("table", { name: table, exact: true }).locator("> tbody > tr");
}

/** Waits until a table has exactly one row for each pattern, in order, or that number of rows. Cells are separated by tabs. */
export async function expectRows(table: string, expected: RegExp[] | number): Promise<void> {
  await eventually(async () => {
    const texts = await rows(table).allInnerTexts();
    assert.equal(texts.length, typeof expected === "number" ? expected : expected.length, `${table}:\n${texts.slice(0, 9).join("\n")}`);
    for (const [index, pattern] of typeof expected === "number" ? [] : expected.entries()) assert.match(texts[index] ?? "", pattern);
  });
}

/** Checks that no markup from the cluster became HTML and that the page fits a phone, and saves screenshots if they were requested. */
export async function inspect(name: string): Promise<void> {
  assert.equal(await page.locator(".injected, body script").count(), 0, "markup became HTML");
  await screenshot(`${name}-wide`);
  await page.emulateMedia({ colorScheme: "dark" });
  await screenshot(`${name}-wide-dark`);
  await page.setViewportSize(NARROW);
  try {
    await eventually(async () =>
      assert((await page.evaluate(() => document.documentElement.scrollWidth)) <= NARROW.width, "the page is too wide"),
    );
    const cutOff = await page.locator("main td.buttons button").evaluateAll((buttons) => {
      const isCutOff = (it: Element) => it.getBoundingClientRect().right > (it.closest(".scroll")?.getBoundingClientRect().right ?? 0);
      return buttons.filter(isCutOff).map((it) => it.textContent);
    });
    assert.deepEqual(cutOff, [], "buttons are cut off");
    await screenshot(`${name}-narrow-dark`);
  } finally {
    await page.setViewportSize(WIDE);
    await page.emulateMedia({ colorScheme: "light" });
  }
}

async function screenshot(name: string): Promise<void> {
  if (options.screenshots) await page.screenshot({ path: join(options.screenshots, `${name}.png`) });
}

async function scope(): Promise<Locator> {
  return (await dialog().count()) > 0 ? dialog() : page.locator("body");
}
