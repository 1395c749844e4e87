// Keeps a page current. It fetches the same URL once a second and changes only the nodes that differ, so scroll position, focus,
// selected text and form input stay as they are. Pages are complete without this script.
"use strict";

const EVERY_MS = 1000;
const TIMEOUT_MS = 10000;
const pause = document.getElementById("pause");
const offline = document.getElementById("offline");

// Nodes with the same key are the same thing in the old and the new page.
function key(node) {
  if (node.nodeType !== Node.ELEMENT_NODE) return node.nodeName;
  let name = node.getAttribute("id");
  if (!name && node.matches("a")) name = node.textContent.replace(/\d.*/, "");
  if (!name && node.matches("tr, li")) name = node.querySelector("a")?.getAttribute("href");
  if (!name && node.matches("section")) name = node.querySelector("h2")?.textContent;
  return [node.nodeName, name ?? node.classList[0], node.getAttribute("name")].join(" ");
}

function morph(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeType !== Node.ELEMENT_NODE) {
    old.nodeValue = fresh.nodeValue;
    return;
  }
  // The browser keeps what the user typed into a field, but not what they chose in a list whose options change.
  if (old.matches("[data-keep], select:focus")) return;
  const chosen = old.matches("select") ? old.value : null;
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    if (name === "open") continue;
    const value = fresh.getAttribute(name);
    if (value === null) old.removeAttribute(name);
    else if (value !== old.getAttribute(name)) old.setAttribute(name, value);
  }
  morphChildren(old, fresh);
  if (chosen !== null && [...old.options].some((option) => option.value === chosen)) old.value = chosen;
}

function morphChildren(old, fresh) {
  const unused = new Map();
  for (const child of old.childNodes) {
    const name = key(child);
    if (!unused.has(name)) unused.set(name, []);
    unused.get(name).push(child);
  }
  const children = [...fresh.childNodes].map((child) => {
    const match = unused.get(key(child))?.shift();
    if (match) morph(match, child);
    return match ?? child;
  });
  for (const child of [...unused.values()].flat()) child.remove();
  let next = old.firstChild;
  for (const child of children) {
    if (child === next) next = next.nextSibling;
    else old.insertBefore(child, next);
  }
}

function show(page) {
  const focused = [];
  for (let node = document.activeElement; node; node = node.parentElement?.closest("[tabindex]")) focused.push(node);
  morph(document.getElementById("app"), page.getElementById("app"));
  document.title = page.title;
  // A node loses the focus when it moves. If it is gone, the table around it takes over.
  if (document.activeElement !== focused[0]) focused.find((node) => node.isConnected)?.focus({ preventScroll: true });
}

const isPaused = () => pause.classList.contains("paused");

async function refresh() {
  if (!document.hidden && !isPaused()) {
    try {
      const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      offline.hidden = page.getElementById("app") !== null;
      if (offline.hidden && !isPaused()) show(page);
    } catch {
      offline.hidden = false;
    }
    document.body.classList.toggle("stale", !offline.hidden || isPaused());
  }
  setTimeout(refresh, EVERY_MS);
}

pause.hidden = false;
pause.addEventListener("click", () => {
  pause.textContent = pause.classList.toggle("paused") ? "Resume updates" : "Pause";
  document.body.classList.toggle("stale", isPaused());
});
setTimeout(refresh, EVERY_MS);
