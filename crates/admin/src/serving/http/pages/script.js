// Makes the dashboard live. Every page works without it; it holds no data and asks only this server.
"use strict";

const root = document.documentElement;
root.classList.add("script");

// ---------- the login page: the token comes in the address, after the `#`, which is never sent

const login = document.getElementById("login");
const tokenInAddress = () => new URLSearchParams(location.hash.slice(1)).get("token");
const token = tokenInAddress();
if (token !== null) {
  history.replaceState(null, "", location.pathname);
}
if (login && token) {
  login.elements.token.value = token;
  login.submit();
}
// A browser loads nothing for a link that differs from the open page only after the `#`.
addEventListener("hashchange", () => {
  if (tokenInAddress() !== null) location.reload();
});

// ---------- the dashboard

/** Bring an element up to date with a fresh one, and leave alone what the reader is doing with it. */
function patch(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  const isInput = old.localName === "input" && old.type !== "hidden";
  const isTouched = isInput && isChanged(old);
  for (const { name, value } of fresh.attributes) {
    if (!isReaders(old, name) && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const { name } of [...old.attributes]) {
    if (!isReaders(old, name) && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  if (isInput && !isTouched && isChanged(old)) {
    old.value = old.defaultValue;
    old.checked = old.defaultChecked;
  }
  if (old.id !== "turbo-plan" || !isTurboChanged()) patchChildren(old, fresh);
}

/** Whether the reader has changed a field and not sent it yet. */
function isChanged(input) {
  return input.value !== input.defaultValue || input.checked !== input.defaultChecked;
}

/** Whether an attribute belongs to the reader, or to this script. */
function isReaders(element, name) {
  return (name === "open" && element.localName === "details") || name === "tabindex" ||
    name === "data-changed" || (name === "value" && element.name === "csrf");
}

/** Identifies an element among its siblings, so that it stays when another one comes or goes. */
function keyOf(node) {
  return node.dataset?.key ?? (node.id || undefined);
}

/** Whether two nodes stand for the same thing. */
function isSame(old, fresh) {
  return old.nodeName === fresh.nodeName && keyOf(old) === keyOf(fresh);
}

function patchChildren(parent, fresh) {
  const keys = new Set(Array.from(fresh.children, keyOf));
  const known = new Map();
  for (const child of [...parent.children]) {
    if (!keys.has(keyOf(child))) child.remove();
    else if (keyOf(child) !== undefined) known.set(keyOf(child), child);
  }
  let at = parent.firstChild;
  for (const next of [...fresh.childNodes]) {
    const moved = known.get(keyOf(next));
    // Moving an element takes its focus away, so remove the nodes before it if they have no key.
    while (moved && at && keyOf(at) === undefined) {
      const after = at.nextSibling;
      at.remove();
      at = after;
    }
    if (moved && moved !== at) {
      parent.insertBefore(moved, at);
      at = moved;
    }
    if (at && isSame(at, next)) {
      patch(at, next);
      at = at.nextSibling;
    } else {
      parent.insertBefore(next, at);
    }
  }
  while (at) {
    const after = at.nextSibling;
    at.remove();
    at = after;
  }
}

const live = document.getElementById("live");
const connection = document.getElementById("connection");
const meta = (name) => document.querySelector(`meta[name=${name}]`);

/** After each change of the page: CSRF tokens, the style of `Apply`, and that regions which scroll
    can be reached by keyboard. */
function complete() {
  turbo()?.number.form.toggleAttribute("data-changed", isTurboChanged());
  const csrf = meta("csrf").content;
  for (const field of document.querySelectorAll("input[name=csrf]")) field.value = csrf;
  for (const region of live.querySelectorAll(".scroll")) {
    const scrolls = region.scrollWidth > region.clientWidth ||
      region.scrollHeight > region.clientHeight;
    if (scrolls) region.tabIndex = 0;
    else region.removeAttribute("tabindex");
  }
}

const CONTROLS = ":is(a, button, input, label, summary)";

/** Identifies a control after an update has replaced its element. */
function markupOf(control) {
  return (control.form?.outerHTML ?? "") + control.outerHTML;
}

/** Run `update`, and keep the control under the mouse where it is: the page moves around it. */
function keepInPlace(update) {
  const hovered = live.querySelector(`${CONTROLS}:hover`);
  const before = hovered?.getBoundingClientRect();
  const markup = hovered && markupOf(hovered);
  live.style.translate = "";
  update();
  if (!hovered) return;
  const control = hovered.isConnected ? hovered :
    Array.from(live.querySelectorAll(CONTROLS)).find((other) => markupOf(other) === markup);
  if (!control?.getClientRects().length) return;
  scrollBy(0, control.getBoundingClientRect().y - before.y);
  // The page scrolls neither sideways nor beyond its ends.
  const after = control.getBoundingClientRect();
  live.style.translate = `${before.x - after.x}px ${before.y - after.y}px`;
}

// ---------- the stream of updates

/** The figures are old after so long without an update. The server sends one each second. */
const OLD_MS = 5_000;

/** A silent request or stream is replaced after so long. Through Tor, a new one can take seconds. */
const SILENCE_MS = 30_000;

/** Until the next try after a failure. */
const RETRY_MS = 1_000;

/** How long the notice of a successful action stays. */
const NOTICE_MS = 10_000;

/** Why no update comes. */
const SILENT = "RustBalance does not answer; trying again.";
const NO_STREAM = "RustBalance is stopping, or too many pages are open; trying again.";
const CONNECTING = "Connecting again.";
const LOGGED_OUT = "Your login has ended.";

const title = document.title;
/** When the page appeared. Through Tor, that can be many seconds after it was asked for. */
const shownAt = Date.now();
let events = null;
let cause = SILENT;
let updatedAt = new Date();
let isOld = false;
let wasFormHeld = false;
let oldTimer, retryTimer;
/** Aborts the request that is under way. */
let asking = null;

function disconnect() {
  clearTimeout(retryTimer);
  asking?.abort();
  events?.close();
  events = null;
}

function retryAfter(ms) {
  clearTimeout(retryTimer);
  retryTimer = setTimeout(reconnect, ms);
}

function expectUpdate() {
  clearTimeout(oldTimer);
  oldTimer = setTimeout(() => showOld(true), OLD_MS);
}

/** Open the stream of updates. */
function listen() {
  events = new EventSource("/events");
  retryAfter(SILENCE_MS);
  events.addEventListener("live", (event) => {
    [cause, updatedAt] = [SILENT, new Date()];
    showOld(false);
    expectUpdate();
    retryAfter(SILENCE_MS);
    // Nothing changes between the two halves of a click. The next event has the whole page again.
    if (live.matches(":active")) return;
    const fresh = document.createElement("template");
    fresh.innerHTML = event.data;
    keepInPlace(() => {
      if (Date.now() - shownAt > NOTICE_MS) document.querySelector("#notice:not(.bad)")?.remove();
      patchChildren(live, fresh.content);
      complete();
    });
  });
  events.addEventListener("error", () => {
    if (cause === CONNECTING) cause = NO_STREAM;
    disconnect();
    say(connection, "");
    retryAfter(RETRY_MS);
  });
}

/** Listen again. Meanwhile another tab may have logged in or out, or another process may serve. */
async function reconnect() {
  disconnect();
  retryAfter(SILENCE_MS);
  const { signal } = asking = new AbortController();
  // `undefined` without an answer, and `null` without a login. A reverse proxy's error is no answer.
  const session = await fetch("/session", { signal })
    .then((answer) => answer.ok ? answer.json() : undefined).catch(() => undefined);
  if (signal.aborted) return;
  if (!session) cause = session === null ? LOGGED_OUT : SILENT;
  else if (cause !== NO_STREAM) cause = CONNECTING;
  if (isOld || cause === LOGGED_OUT) showOld(true);
  if (!session) return retryAfter(RETRY_MS);
  if (session.assets !== meta("assets").content) return location.reload();
  meta("csrf").content = session.csrf;
  complete();
  listen();
}

/** Say that the figures are old and why, or that they are live. */
function showOld(value) {
  isOld = value;
  wasFormHeld &&= isOld;
  root.classList.toggle("old", isOld);
  document.title = isOld ? `Old figures · ${title}` : title;
  say(connection, isOld ? "" : "Live");
  const held = wasFormHeld ? " Your command was not sent." : "";
  const text = `Last update: ${updatedAt.toISOString().slice(11, 19)} UTC. ${cause}`;
  say(document.getElementById("old-cause"), isOld ? text + held : "");
  document.getElementById("old-login").hidden = cause !== LOGGED_OUT;
}

function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Send no command to a process that does not answer: a hung one could carry it out much later. */
function holdForm(event) {
  if (!isOld || cause !== SILENT) return;
  event.preventDefault();
  wasFormHeld = true;
  showOld(true);
}

/** Listen while the page can be seen; a hidden page costs the server nothing. */
function followVisibility(connect) {
  disconnect();
  clearTimeout(oldTimer);
  if (document.hidden) return say(connection, "");
  expectUpdate();
  connect();
}

// ---------- the switch

function turbo() {
  const form = document.getElementById("turbo-form");
  return form && {
    enabled: form.elements.enabled,
    number: form.elements.instances,
    slider: document.getElementById("turbo-slider"),
    plan: document.getElementById("turbo-plan"),
  };
}

function isTurboChanged() {
  const now = turbo();
  return now !== null && (isChanged(now.enabled) || isChanged(now.number));
}

/** Keep slider and number equal, and say what `Apply` will do. */
function changeTurbo(event) {
  const now = turbo();
  if (!now || event.target.form !== now.number.form) return;
  if (event.target === now.slider) now.number.value = now.slider.value;
  if (event.target === now.number) now.slider.value = now.number.value;
  if (event.target !== now.enabled) now.enabled.checked = true;
  const before = now.enabled.defaultChecked ? Number(now.number.defaultValue) : 1;
  const after = now.enabled.checked ? Number(now.number.value) : 1;
  const less = after < before ? " Open streams of those that leave go on." : "";
  now.number.form.toggleAttribute("data-changed", isTurboChanged());
  now.plan.textContent = isTurboChanged() ? `${before} → ${after} once applied.${less}` : "";
}

// ---------- the button that copies an address

async function copy(event) {
  const button = event.target.closest("[data-copy]");
  if (!button) return;
  getSelection().selectAllChildren(button.previousElementSibling);
  try {
    await navigator.clipboard.writeText(button.dataset.copy);
  } catch {
    // A page without HTTPS has no such clipboard, except on loopback.
    document.execCommand("copy");
  }
}

if (live) {
  live.addEventListener("click", copy);
  // Opened details can show a region that scrolls. The event does not bubble.
  live.addEventListener("toggle", complete, true);
  live.addEventListener("input", changeTurbo);
  live.addEventListener("formdata", (event) => {
    // Here the number follows the slider and can lie beyond its end, and the switch follows both.
    event.formData.delete("slider");
    event.formData.delete("was_off");
  });
  document.addEventListener("submit", holdForm);
  document.addEventListener("visibilitychange", () => followVisibility(reconnect));
  complete();
  followVisibility(listen);
}
