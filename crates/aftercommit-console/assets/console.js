// @ts-check
// Refreshes the parts of a page that are marked `data-live`. Links and forms work without this script.

const TIMEOUT_MS = 8000;
const CLICK_MS = 1000;
const RETRY_MS = 2000;
const STALE_AFTER_MS = 20000;

const main = /** @type {HTMLElement} */ (document.getElementById("main"));
const stale = /** @type {HTMLElement} */ (document.getElementById("stale"));

let loadedAt = Date.now();

/** Between the press and the release of a button, replacing it would swallow the click. */
let pressedAt = 0;
addEventListener("pointerdown", () => (pressedAt = Date.now()));

/** The ids of the selected rows' checkboxes, which are missing while their list is being read again. */
const selected = new Set();

/** @returns {NodeListOf<HTMLInputElement>} */
const checkboxes = () => document.querySelectorAll(".check input");

/** @param {string} reason */
function markStale(reason) {
  const text = `This data is stale: it was read at ${main.dataset.readAt}. ${reason}`;
  // A screen reader announces every change.
  if (stale.textContent !== text) stale.textContent = text;
  stale.hidden = false;
}

/** @param {Document} page */
function replace(page) {
  const focused = document.activeElement;
  const selector = focused?.id ? `#${CSS.escape(focused.id)}` : `a[href="${CSS.escape(focused?.getAttribute("href") ?? "")}"]`;
  const index = focused ? [...document.querySelectorAll(selector)].indexOf(focused) : -1;
  for (const box of checkboxes()) selected[box.checked ? "add" : "delete"](box.id);
  for (const part of document.querySelectorAll("[data-live]")) {
    const fresh = page.getElementById(part.id);
    for (const open of part.querySelectorAll("details[open]")) page.getElementById(open.id)?.setAttribute("open", "");
    if (fresh && !fresh.isEqualNode(part)) part.replaceWith(fresh);
  }
  for (const box of checkboxes()) box.checked = selected.has(box.id);
  /** @type {HTMLElement | undefined} */ (document.querySelectorAll(selector)[index])?.focus({ preventScroll: true });
  const { readAt, refresh = "" } = /** @type {HTMLElement} */ (page.getElementById("main")).dataset;
  Object.assign(main.dataset, { readAt, refresh });
  document.title = page.title;
  stale.hidden = true;
  loadedAt = Date.now();
}

/** @returns {string | undefined} Why the page must not change now. */
function reasonToWait() {
  if (document.querySelector("#auto-refresh:not(:checked)")) return "Automatic refresh is off.";
  if (document.getSelection()?.toString()) return "It is not refreshed while text is selected.";
  return document.hidden ? "It is not refreshed in the background." : undefined;
}

async function load() {
  // `fetch` refuses an address that has a name and password.
  const response = await fetch(location.origin + location.pathname + location.search, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const text = await response.text();
  const page = new DOMParser().parseFromString(text, "text/html");
  const problem = page.querySelector("#content > .problem .text")?.textContent;
  if (!page.querySelector("main[data-read-at]")) {
    markStale(response.status === 401 ? text : `The console responded with status ${response.status}.`);
  } else if (!response.ok && !document.querySelector("#content > .problem:only-child")) {
    markStale(`Cannot read the database: ${problem}`);
  } else if (Date.now() - pressedAt > CLICK_MS && !reasonToWait()) {
    // The filter of a list is not live, and an error page has none.
    if (response.ok && page.querySelector(".filter") && !document.querySelector(".filter")) location.reload();
    replace(page);
  }
}

async function refresh() {
  while (main.dataset.refresh) {
    await new Promise((resolve) => setTimeout(resolve, stale.hidden ? Number(main.dataset.refresh) : RETRY_MS));
    const reason = reasonToWait();
    if (!reason) await load().catch(() => markStale("The console does not respond."));
    else if (Date.now() - loadedAt > STALE_AFTER_MS) markStale(reason);
  }
}

refresh();
