// Drives the dashboard of a running RustBalance in a real browser, with JavaScript and without.
//
//   npm ci && node dashboard.mjs chromium|firefox-esr GROUP...
//
// The groups of steps are listed at the end of this file. From the environment:
//   RUSTBALANCE_URL          the dashboard, for example http://127.0.0.1:7070
//   RUSTBALANCE_TOKEN        what `rustbalance admin token` prints
//   RUSTBALANCE_CONTROL      optional: a file that gets a line when a step begins, so that a failure
//                            of a client that fetches meanwhile can be told from its time
//   RUSTBALANCE_SCREENSHOTS  optional: a directory for Chromium's screenshots
//   RUSTBALANCE_PROXY_LOGIN  optional: USER:PASSWORD of a reverse proxy with TLS at the URL; the
//                            process then needs no Tor network
//   CHROMIUM, FIREFOX        optional: the browser's path; by default it is looked for in PATH
//
// The process has to run arti instances (their number is changed between 1 and 2) and one backend
// or more: the last one is drained and put back. The circuit with the most streams is banned.
// A step that needs something done to the process prints `please ...`, and waits for a line.
// Exit code 0: every step has passed. Otherwise standard output names the step that has failed.

import { once } from "node:events";
import { appendFileSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import axe from "axe-core";
import { launch } from "./browsers.mjs";

const [browserName, ...groups] = process.argv.slice(2);
const proxyLogin = process.env.RUSTBALANCE_PROXY_LOGIN;
const url = new URL(needed("RUSTBALANCE_URL"));
const token = needed("RUSTBALANCE_TOKEN");
const link = `${url.href}#token=${encodeURIComponent(token)}`;
const { RUSTBALANCE_CONTROL: control, RUSTBALANCE_SCREENSHOTS: pictures } = process.env;

/** Until the descriptor has another number of instances. */
const TURBO_MS_MAX = 90_000;

/** Until anything else that the page shall show. This ends a hang, and measures no speed. */
const PAGE_MS_MAX = 60_000;

function needed(name) {
  const value = process.env[name];
  if (!value) {
    console.error(`${name} is not set: see the head of this file`);
    process.exit(64);
  }
  return value;
}

// ---------- steps

let browser = null;
let page = null;
/** Set in Firefox without JavaScript, where Playwright can wait for no animation frame. It then
    clicks without waiting for an element to come to rest. */
let force = false;
let violations = [];

async function step(name, run) {
  if (control) appendFileSync(control, `${new Date().toISOString()} ${name}\n`);
  const begin = Date.now();
  try {
    await run();
    if (violations.length > 0) throw new Error(violations.join("\n"));
    console.error(`ok      ${name} (${((Date.now() - begin) / 1000).toFixed(1)} s)`);
  } catch (error) {
    console.log(`FAILED  ${name}\n${error.message}\nat ${page?.url().split("#")[0]}`);
    const text = await page?.locator("body").innerText({ timeout: 2000 }).catch(() => "");
    console.log(`--- the page says:\n${text?.slice(0, 1500)}\n---`);
    await picture("failure").catch(() => {});
    process.exit(1);
  }
}

/** Replace the number of instances by the keyboard. In Firefox, `fill` appends to a number. */
async function typeInstances(text) {
  await page.press("#turbo-instances", "Control+a");
  await page.keyboard.type(text);
}

function check(holds, message) {
  if (!holds) throw new Error(message);
}

/** Wait until `poll` returns something true, and return it. */
async function until(what, poll, wait = PAGE_MS_MAX) {
  const end = Date.now() + wait;
  for (;;) {
    const found = await poll();
    if (found) return found;
    if (Date.now() > end) throw new Error(`${what}: not after ${wait / 1000} s`);
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}

async function picture(name) {
  // In Firefox, Playwright would add a style sheet, which the page's policy forbids.
  if (!pictures || browserName !== "chromium") return;
  mkdirSync(pictures, { recursive: true });
  await page.screenshot({ path: join(pictures, `${name}.png`), fullPage: true });
}

/** Have the test do something to the process. */
async function please(action) {
  console.log(`please ${action}`);
  await once(process.stdin.resume(), "data");
  process.stdin.pause();
}

/** Open a window without a login. */
async function open(options) {
  const viewport = { width: 1280, height: 900 };
  const context = await browser.newContext({ viewport, ignoreHTTPSErrors: true, ...options });
  await openTab(context);
  // The browser remembers this password. With `httpCredentials`, Firefox would follow no redirect.
  if (proxyLogin) await page.goto(`https://${proxyLogin}@${url.host}/healthz`);
  return context;
}

async function openTab(context) {
  page = await context.newPage();
  page.setDefaultTimeout(PAGE_MS_MAX);
  page.on("pageerror", (error) => violations.push(`an error in the script: ${error.message}`));
  page.on("console", (message) => {
    const text = message.text();
    if (text.includes("Content Security Policy")) violations.push(`against the policy: ${text}`);
  });
  return page;
}

// ---------- with and without JavaScript

const statusLine = () => page.locator("#status-lines").innerText();
const loginForm = () => page.locator("#login").count();

/** Wait for the status line to say n/n, or 0/n without a network. Without JavaScript the page is
    loaded again and again. */
async function aggregating(number, isLive) {
  const wanted = `Aggregating ${proxyLogin ? 0 : number}/${number} Instances. Master Onion: `;
  await until(`the status line says "${wanted}..."`, async () => {
    if (!isLive) await page.reload();
    return (await statusLine()).includes(wanted);
  }, TURBO_MS_MAX);
}

/** Click a button that sends a form, and wait for the page that comes. */
async function send(button) {
  await Promise.all([page.waitForEvent("load"), button.click({ force })]);
}

/** Without a network no client tries a backend. */
const READY = proxyLogin ? ["untried"] : ["up"];
const ONE = "Turbo is on, with one instance.";
const TWO = "Turbo is on, with 2 instances.";

/** Send the Turbo form; the next page has to show this notice. */
async function apply(expected) {
  await send(page.locator("#turbo-apply"));
  const notice = await page.locator("#notice").innerText();
  check(notice === expected, `the notice is "${notice}", not "${expected}"`);
}

/** Give the last backend a command and wait for one of these states. */
async function commandBackend(command, states, isLive) {
  const row = page.locator(".backends tbody tr").last();
  check(await row.count() === 1, "the service has no backend");
  await send(row.locator(`button[value=${command}]`));
  if (command !== "ready") {
    await page.waitForSelector("#confirm");
    await picture(isLive ? "confirm" : "plain-confirm");
    await send(page.locator("#confirm button"));
  }
  await page.waitForSelector("#turbo");
  await until(`the backend is ${states}`, async () => {
    if (!isLive) await page.goto(url.href);
    return states.includes(await row.locator(".state").innerText());
  });
}

/** Log out; the cookie that was good before is worth nothing then. */
async function logOut(context) {
  const cookies = await context.cookies();
  check(cookies.length === 1 && cookies[0].httpOnly, "one cookie, which scripts cannot read");
  check(cookies[0].sameSite === "Strict", `SameSite is ${cookies[0].sameSite}`);
  await send(page.locator("form[action='/logout'] button"));
  await page.waitForSelector("#login");
  await context.addCookies(cookies);
  await page.goto(url.href);
  check(await loginForm() === 1, "the old cookie still opens the dashboard");
  const events = await page.goto(new URL("/events", url).href);
  check(events.status() === 401, `the old cookie still gets live events: ${events.status()}`);
}

// ---------- with JavaScript

/** Wait for so many live updates. */
const updates = (number) => page.evaluate(`new Promise((done) => {
  let left = ${number};
  events.addEventListener("live", () => { left -= 1; if (left === 0) done(); });
})`);

const live = () => until("the page is live",
  async () => (await page.locator("#connection").innerText()) === "Live");

/** Follow the token's link. */
async function logIn() {
  await page.goto(link);
  await page.waitForSelector("#turbo-form");
  await live();
}

/** Check that a button stays under the mouse while an update removes something above and beside it,
    at the top of the page, where scrolling cannot make up for that. */
async function staysInPlace(button) {
  await page.setViewportSize({ width: page.viewportSize().width, height: 4000 });
  // No update may come before the mouse is on the button.
  await page.evaluate("disconnect(); clearTimeout(oldTimer)");
  await button.evaluate((element) => {
    const [above, beside] = ["ul", "ul"].map((name) => document.createElement(name));
    above.style.height = "90px";
    beside.style.cssText = "display: inline-block; width: 90px";
    document.getElementById("live").prepend(above);
    element.before(beside);
  });
  await button.hover();
  const before = await button.boundingBox();
  await page.evaluate("listen()");
  await updates(3);
  const after = await button.boundingBox();
  const moved = Math.hypot(after.x - before.x, after.y - before.y);
  check(moved < 1, `the button has moved by ${moved} px`);
}

/** Move the slider by keyboard, as a person without a mouse does. */
async function slide(key, expected) {
  await page.focus("#turbo-slider");
  await page.keyboard.press(key);
  const number = await page.inputValue("#turbo-instances");
  check(number === expected, `the slider shows ${expected}, the number beside it ${number}`);
}

/** No serious fault for people who use a screen reader, a keyboard, or need contrast. */
async function accessible(name) {
  await page.evaluate(axe.source);
  const { violations: faults } = await page.evaluate(() => globalThis.axe.run());
  const serious = faults.filter((fault) => ["serious", "critical"].includes(fault.impact));
  const text = serious.map((fault) =>
    `${fault.id}: ${fault.help}\n  ${fault.nodes.slice(0, 3).map((node) => node.html).join("\n  ")}`);
  check(serious.length === 0, `axe on ${name}:\n${text.join("\n")}`);
}

async function withScript() {
  const context = await open();
  await step("a wrong token is refused", async () => {
    await page.goto(url.href);
    await accessible("the login page");
    await picture("login");
    await page.fill("#token", "wrong");
    await send(page.locator("#login button"));
    await page.waitForSelector("#login [role=alert]");
  });
  await step("the login link logs in and leaves no token in the address", async () => {
    await page.goto("about:blank");
    await logIn();
    check(!page.url().includes("token"), "the address still has the token");
  });
  await step("live updates leave fields, focus and open details alone", async () => {
    await page.click(".numbers > summary");
    await typeInstances("3");
    // As a warning above the form that the next update no longer has.
    await page.evaluate(() => document.getElementById("turbo").before(document.createElement("ul")));
    await updates(3);
    check(await page.inputValue("#turbo-instances") === "3", "the half-filled number is gone");
    const focused = await page.evaluate(() => document.activeElement.id);
    check(focused === "turbo-instances", `the focus went to "${focused}"`);
    check(await page.locator(".numbers[open]").count() === 1, "the open details have closed");
    await page.reload();
    await live();
  });
  await step("live updates leave the button under the mouse in place", async () => {
    const viewport = page.viewportSize();
    await staysInPlace(page.locator("#turbo-apply"));
    await page.setViewportSize(viewport);
    await page.reload();
    await live();
  });
  await step("Turbo goes off", async () => {
    await page.uncheck("#turbo-enabled");
    await apply("Turbo is off: one instance serves.");
    await aggregating(1, true);
  });
  await step("Turbo goes on with one instance", async () => {
    await page.check("#turbo-enabled");
    await typeInstances("1");
    await apply(ONE);
    await aggregating(1, true);
  });
  await step("the slider goes from 1 to 2", async () => {
    await slide("ArrowRight", "2");
    await apply(TWO);
    await aggregating(2, true);
  });
  await step("the slider goes back to 1", async () => {
    await slide("ArrowLeft", "1");
    await apply(ONE);
    await aggregating(1, true);
  });
  await step("the configuration's number comes back", async () => {
    await send(page.locator("#turbo-reset button"));
    await until("the choice is forgotten",
      async () => await page.locator("#turbo").count() === 1 &&
        await page.locator("#turbo-reset").count() === 0);
  });
  await step("a backend is drained, after a question, and put back", async () => {
    await live();
    await commandBackend("drain", ["draining"], true);
    await commandBackend("ready", READY, true);
  });
  await step("after logging out, nothing is shown", () => logOut(context));
  await context.close();
}

async function circuits() {
  const context = await open();
  await step("a listed circuit is banned, after a question", async () => {
    await logIn();
    await send(page.locator("a[href='/circuits']"));
    await accessible("the list of circuits");
    await picture("circuits");
    const row = page.locator("tbody tr").first();
    const id = await row.locator("th").innerText();
    await send(row.locator("button[value=ban]"));
    await send(page.locator("#confirm button"));
    const notice = await page.locator("#notice").innerText();
    check(notice === `Circuit ${id} is banned for an hour.`, `the notice is "${notice}"`);
  });
  await context.close();
}

async function questionsFit() {
  const { y, height } = await page.locator("#questions").boundingBox();
  check(y + height <= 640, `the three questions end at ${y + height} px, below a phone's screen`);
}

async function tablesFit(width) {
  const cut = await page.locator(".scroll:has(> table)").evaluateAll((tables) =>
    tables.filter((table) => table.scrollWidth > table.clientWidth).map((it) => it.innerText));
  check(width < 1280 || cut.length === 0, `a table loses its last column: ${cut}`);
}

/** Put in the texts of a busy machine, which would otherwise come only by chance. */
const showLongTexts = () => page.evaluate(() => {
  const times = "<100 ms, 99% <500 ms";
  for (const cell of document.querySelectorAll(".backends td:is(:nth-child(4), :nth-child(5))")) {
    cell.textContent = times;
  }
  const [reachable, speed, limit] = document.querySelectorAll("#questions dl");
  const fill = (list, facts) => list.replaceChildren(...facts.map(([label, value]) => {
    const fact = list.firstElementChild.cloneNode(true);
    [fact.firstElementChild.textContent, fact.lastElementChild.textContent] = [label, value];
    return fact;
  }));
  fill(reachable, [
    ["last served", "0 s ago"],
    ["failed in 104 s", "12 of 154 (7%)"],
    ["refused by defences", "3"],
    ["answers abandoned", "4"],
    ["backends not checked", "3, last reached 1 s to 101 s ago"],
  ]);
  const backend = [
    ["…age/volumes/shop/_data/http.sock connect", times],
    ["first byte", times],
  ];
  fill(speed, [...backend, ...backend, ["other backends", "1"]]);
  fill(limit, [
    ["evidence", "the relay of link 3 answered 12 of 20 new circuits late, although the network " +
      "delivers its packets in time"],
    ["to do", "if it lasts, use a cluster of several machines, or [single_onion] if the " +
      "location may be public"],
    ["capacity", "relays about 128 Mbit/s and 100% used, cores 50% used"],
  ]);
});

/** Screenshots and axe at three widths; the dark scheme changes only colours, and needs one. */
async function layouts() {
  for (const colorScheme of ["light", "dark"]) {
    for (const width of colorScheme === "light" ? [1280, 768, 360] : [1280]) {
      const context = await open({ viewport: { width, height: 900 }, colorScheme });
      await step(`the dashboard is accessible at ${width} px, ${colorScheme}`, async () => {
        await logIn();
        await picture(`dashboard-${width}-${colorScheme}`);
        const wide = await page.evaluate(() => document.documentElement.scrollWidth);
        check(wide <= width, `the page is ${wide} px wide and scrolls sideways`);
        await questionsFit();
        await page.evaluate(() => {
          for (const details of document.querySelectorAll("details")) details.open = true;
        });
        await tablesFit(width);
        await accessible("the dashboard");
        await page.evaluate("disconnect(); clearTimeout(oldTimer)");
        await showLongTexts();
        await questionsFit();
        await tablesFit(width);
      });
      await context.close();
    }
  }
}

// ---------- without JavaScript, as at Tor Browser's level "safest"

/** Replace a field's text by keyboard; Playwright's `fill` needs a script in Firefox. */
async function type(field, text) {
  await page.focus(field);
  await page.keyboard.press("Control+a");
  await page.keyboard.type(text);
}

async function setTurbo(isOn) {
  await page.focus("#turbo-enabled");
  if (await page.isChecked("#turbo-enabled") !== isOn) await page.keyboard.press("Space");
}

async function withoutScript() {
  const context = await open({ viewport: { width: 1000, height: 900 }, javaScriptEnabled: false });
  const showFields = () => send(page.locator("#connection a[href='/turbo']"));
  await step("without JavaScript: log in", async () => {
    await page.goto(url.href);
    await type("#token", token);
    await send(page.locator("#login button"));
    await page.waitForSelector("#turbo");
    await picture("plain-dashboard");
  });
  await step("without JavaScript: only the page without fields reloads itself", async () => {
    const refresh = page.locator("meta[http-equiv=refresh]");
    check(await refresh.count() === 1, "the login leads to a page that never reloads");
    check(await page.locator("input:visible").count() === 0, "a reload would discard a field");
    check((await statusLine()).includes("Aggregating"), "there is no status line");
    await showFields();
    check(await refresh.count() === 0, "a reload would discard what was typed");
    check(await page.isVisible("#turbo-slider"), "there is no slider");
    check(await page.isVisible("#turbo-form .scale"), "the slider has no scale");
  });
  await step("without JavaScript: the page that never reloads says that it is old", async () => {
    await until("the warning appears", () => page.isVisible("#old"));
    await picture("plain-old");
  });
  // The steps with JavaScript have waited for the descriptors; here the notice is the proof.
  await step("without JavaScript: the slider goes to 2", async () => {
    await setTurbo(true);
    await page.focus("#turbo-slider");
    await page.keyboard.press("Home");
    await page.keyboard.press("ArrowRight");
    await apply(TWO);
    await showFields();
    check(await page.inputValue("#turbo-instances") === "2", "the number is not the slider's");
  });
  await step("without JavaScript: 1 is typed", async () => {
    await type("#turbo-instances", "1");
    await apply(ONE);
    await showFields();
    check(await page.inputValue("#turbo-slider") === "1", "the slider is not at the number");
  });
  await step("without JavaScript: Turbo goes off, on by a number, and back", async () => {
    await setTurbo(false);
    await apply("Turbo is off: one instance serves.");
    await aggregating(1, false);
    await showFields();
    await type("#turbo-instances", "2");
    await apply(TWO);
    await showFields();
    await send(page.locator("#turbo-reset button"));
    await page.waitForSelector("#notice");
  });
  await step("without JavaScript: a backend is drained and put back", async () => {
    await commandBackend("drain", ["draining"], false);
    await commandBackend("ready", READY, false);
  });
  await step("without JavaScript: log out", () => logOut(context));
  await context.close();
}

// ---------- behind a reverse proxy with TLS and a password of its own

async function behindProxy() {
  const context = await open();
  await step("behind a proxy: the login link logs in, with a cookie for TLS alone", async () => {
    await logIn();
    const cookies = await context.cookies();
    check(cookies.length === 1 && cookies[0].secure, "one cookie, which is Secure");
  });
  await step("behind a proxy: the page is live", async () => {
    await live();
    await updates(2);
  });
  await step("behind a proxy: a backend is drained and put back", async () => {
    await commandBackend("drain", ["draining"], true);
    await commandBackend("ready", READY, true);
  });
  await step("behind a proxy: a change needs the CSRF token", async () => {
    const status = await page.evaluate(async () =>
      (await fetch("/api/v1/turbo/reset", { method: "POST" })).status);
    check(status === 403, `the change gets ${status}`);
  });
  await step("behind a proxy: the proxy's password is no login", async () => {
    await send(page.locator("form[action='/logout'] button"));
    await page.goto(url.href);
    check(await loginForm() === 1, "the dashboard is still open");
  });
  await context.close();
}

// ---------- when the figures are old

/** Wait until the page says that its figures are old, with these words. */
const old = (words) => until(`the page warns: ${words}`, async () =>
  await page.isVisible("#old") && (await page.locator("#old").innerText()).includes(words));

/** Send a form that has to work. */
async function applyUnchanged() {
  await send(page.locator("#turbo-apply"));
  check(await page.locator("#notice:not(.bad)").count() === 1, "the form was refused");
}

async function tabs() {
  const context = await open();
  const first = page;
  await step("a tab notices that another one has logged out", async () => {
    await logIn();
    await openTab(context);
    await page.goto(url.href);
    await send(page.locator("form[action='/logout'] button"));
    await page.close();
    page = first;
    await old("Your login has ended");
  });
  await step("a tab follows another one's login, and its forms work", async () => {
    await openTab(context);
    await logIn();
    await page.close();
    page = first;
    await live();
    await applyUnchanged();
  });
  await step("the notice of an action goes away", () =>
    until("the notice is gone", async () => await page.locator("#notice").count() === 0));
  await step("a form of an earlier login is refused in words", async () => {
    await page.evaluate("disconnect(); meta('csrf').content = 'earlier'; complete()");
    await send(page.locator("form[action='/logout'] button"));
    await page.waitForSelector("#refusal");
    await accessible("a refusal");
    await picture("refusal");
  });
  await context.close();
}

/** These steps leave the process's clocks wrong, so they come last. */
async function outages() {
  const context = await open();
  await step("a hung process: the figures are old, and no command is sent", async () => {
    await logIn();
    check(await page.evaluate("OLD_MS") < 10_000, "the warning may take ten seconds");
    await please("hang");
    await old("RustBalance does not answer");
    check(await page.locator("#connection").innerText() === "", "the page still says Live");
    const filter = await page.evaluate("getComputedStyle(live).filter");
    check(filter === "grayscale(1)", `the figures keep their colours: ${filter}`);
    await page.click("#turbo-apply");
    await old("Your command was not sent");
    await page.evaluate("scrollTo(0, 10_000)");
    check((await page.locator("#old").boundingBox()).y >= 0, "the warning has scrolled away");
    await page.evaluate("scrollTo(0, 0)");
    await picture("old");
  });
  await step("the page comes back with the process", async () => {
    await please("continue");
    await live();
    check(!await page.isVisible("#old"), "the warning stays");
  });
  await step("a dead process: the figures are old", async () => {
    await please("die");
    await old("RustBalance does not answer");
  });
  await step("after a restart, the token's link logs the open tab in", async () => {
    await please("start");
    await old("Your login has ended");
    await page.evaluate((link) => { location.href = link; }, link);
    await page.waitForSelector("#connection:text-is('Live')");
  });
  await step("a login expires, and a form then says that nothing has changed", async () => {
    await please("age by a day");
    await old("Your login has ended");
    await send(page.locator("#turbo-apply"));
    const problem = await page.locator("#login [role=alert]").innerText();
    check(problem.startsWith("Nothing has changed"), `the login page says "${problem}"`);
  });
  await context.close();
}

async function upgrade() {
  const context = await open();
  const pid = () => page.locator("dt:text-is('Process id') + dd").innerText();
  await step("after an upgrade the page comes back, with the new files and its login", async () => {
    await logIn();
    const before = await pid();
    await page.evaluate("meta('assets').content = 'of the old release'");
    await Promise.all([page.waitForEvent("load", { timeout: TURBO_MS_MAX }), please("upgrade")]);
    await live();
    check(await pid() !== before, "the page shows the old process");
    await applyUnchanged();
  });
  await context.close();
}

const GROUPS = {
  script: withScript, plain: withoutScript, proxy: behindProxy,
  circuits, layouts, tabs, outages, upgrade,
};

check(groups.length > 0 && groups.every((name) => name in GROUPS), `groups: ${Object.keys(GROUPS)}`);
for (const name of groups) {
  const needsForce = name === "plain" && browserName !== "chromium";
  if (!browser || force !== needsForce) {
    await browser?.close();
    force = needsForce;
    browser = await launch(browserName, !force);
  }
  await GROUPS[name]();
}
await browser.close();
console.log("every step has passed");
process.exit(0);
