// Refreshes each part of a page that is marked data-live from the page's URL. Pages also work without this script.
"use strict";

const EVERY_MS = 5000;
// A page that is expensive to render waits this many times its response time, so that open tabs cannot keep a node busy.
const PAUSE_FACTOR = 5;
const LONGEST_PAUSE_MS = 30_000;
const toggle = document.getElementById("updates");
let paused = sessionStorage.getItem("paused") === "yes";

// A page with the result of an expensive search is marked data-static, because a refresh would repeat the search.
const isLive = () => document.querySelector("[data-live]") !== null && document.querySelector("[data-static]") === null;

function show() {
  toggle.hidden = !isLive();
  toggle.setAttribute("aria-pressed", String(paused));
}

// A refresh must not disturb a user who is reading, selecting or typing.
function inUse(part) {
  const selection = getSelection();
  return part.contains(document.activeElement) || part.querySelector("details[open]") !== null
    || (!selection.isCollapsed && part.contains(selection.anchorNode));
}

// A table that was scrolled sideways keeps its position.
function replacePart(part, next) {
  const positions = [...part.querySelectorAll(".scroll")].map((region) => region.scrollLeft);
  part.replaceWith(document.adoptNode(next));
  next.querySelectorAll(".scroll").forEach((region, at) => { region.scrollLeft = positions[at] ?? 0; });
}

async function update() {
  if (paused || document.hidden || !isLive()) return;
  const answer = await fetch(location.href, { headers: { "X-Refresh": "1" } });
  if (answer.status === 401) {
    // The session has expired; the node redirects to the sign-in page.
    location.reload();
    return;
  }
  if (!answer.ok) return;
  const fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
  for (const part of document.querySelectorAll("[data-live]")) {
    const next = fresh.getElementById(part.id);
    if (next && !inUse(part) && !part.isEqualNode(next)) replacePart(part, next);
  }
}

async function keepUpToDate() {
  const begun = performance.now();
  try {
    await update();
    document.body.classList.remove("offline");
  } catch {
    document.body.classList.add("offline");
  }
  const pause = Math.min(PAUSE_FACTOR * (performance.now() - begun), LONGEST_PAUSE_MS);
  setTimeout(keepUpToDate, Math.max(EVERY_MS, pause));
}

// Formats numbers in the same way as format.rs.
const short = (value) => value.toFixed(value >= 100 || Math.round(value * 10) % 10 === 0 ? 0 : 1);

function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; value >= 1024 && unit + 1 < units.length; unit += 1) value /= 1024;
  return `${short(value)} ${units[unit]}`;
}

const TEXTS = {
  "bytes": bytes,
  "bytes-per-second": (value) => `${bytes(value)}/s`,
  "records": (value) => Math.round(value).toLocaleString(),
  "per-second": (value) => `${short(value)}/s`,
  "seconds": (value) => (value < 1 ? `${short(value * 1000)} ms` : `${short(value)} s`),
};

// Reads the values of a chart's lines from the drawing, at a horizontal position between 0 and 1.
function values(plot, place) {
  const { width, height } = plot.querySelector("svg").viewBox.baseVal;
  const found = [];
  for (const line of plot.querySelectorAll(".line")) {
    const points = [...line.getAttribute("d").matchAll(/[ML]([\d.]+) ([\d.]+)/g)].map(([, x, y]) => [Number(x), Number(y)]);
    const distance = ([x]) => Math.abs(x - place * width);
    const nearest = points.reduce((best, point) => (best && distance(best) <= distance(point) ? best : point), null);
    if (nearest && distance(nearest) < width / 50) {
      found.push([line.dataset.name, (1 - nearest[1] / height) * Number(plot.dataset.most)]);
    }
  }
  return found;
}

// The values of a chart under the pointer.
const tooltip = document.createElement("div");
tooltip.className = "tooltip";

function showTooltip(event) {
  const plot = event.target.closest?.(".plot");
  const area = plot?.getBoundingClientRect();
  const place = plot && (event.clientX - area.left) / area.width;
  const found = plot ? values(plot, place) : [];
  if (found.length === 0) return tooltip.remove();
  const { from, to, unit } = plot.dataset;
  const time = new Date(Number(from) + place * (to - from)).toLocaleTimeString();
  tooltip.textContent = [time, ...found.map(([name, value]) => `${name} ${TEXTS[unit](value)}`)].join("\n");
  tooltip.style.left = `${place * 100}%`;
  tooltip.classList.toggle("left", place > 0.5);
  if (tooltip.parentNode !== plot) plot.append(tooltip);
}

document.addEventListener("pointermove", showTooltip);
document.addEventListener("pointerdown", showTooltip);

toggle.addEventListener("click", () => {
  paused = !paused;
  sessionStorage.setItem("paused", paused ? "yes" : "no");
  show();
});
show();
setTimeout(keepUpToDate, EVERY_MS);
