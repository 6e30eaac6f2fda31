// Page-wide controls: the time zone, the theme and the link to the current view.

const THEMES = ["Auto", "Light", "Dark"];

const actions = {
  zone(button) {
    zone.isLocal = !zone.isLocal;
    updateTimes(document);
    button.textContent = formatZone();
    button.title = zone.isLocal ? "Local time; times within sentences stay in UTC" : "Times are UTC";
    texts.clear();
    scheduleDraw();
  },

  theme(button) {
    const next = THEMES[(THEMES.indexOf(button.textContent) + 1) % THEMES.length];
    button.textContent = next;
    if (next === "Auto") delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = next.toLowerCase();
  },

  copy(button) {
    writeUrl();
    const label = button.textContent;
    const flash = (text) => {
      button.textContent = text;
      setTimeout(() => (button.textContent = label), 1600);
    };
    // If the clipboard is unavailable, the link is still in the address bar.
    const written = navigator.clipboard?.writeText(location.href) ?? Promise.reject();
    written.then(() => flash("Copied"), () => flash("Copy it from the address bar"));
  },

  help: () => document.getElementById("keys").showModal(),
  closer: () => view.show(...view.zoom(0.5)),
  further: () => view.show(...view.zoom(2)),
  all: () => view.whole(),
  outage: () => report.outage !== null && view.frame(report.outage.since, report.outage.until),
  before: () => step(-1),
  next: () => step(1),
  close: () => closeDock(),

  chain(button) {
    shown.chain = !shown.chain;
    button.setAttribute("aria-pressed", String(shown.chain));
    scheduleDraw();
  },
};

document.addEventListener("click", (event) => {
  const button = event.target.closest("button[data-does]");
  if (button !== null) actions[button.dataset.does]?.(button);
});

/** Encodes the visible range and the selected event as `#t=since,until&e=event`. */
function address() {
  const parts = [];
  if (!view.isOpening) parts.push(`t=${view.since.toFixed(4)},${view.until.toFixed(4)}`);
  if (shown.selected !== null) parts.push(`e=${encodeURIComponent(shown.selected.id)}`);
  return parts.length > 0 ? `#${parts.join("&")}` : "";
}

function writeUrl() {
  const now = address();
  // Keep a link to a section until there is a range or a selection to record.
  if (now === location.hash || (now === "" && !isViewFragment(location.hash))) return;
  history.replaceState(null, "", now || location.pathname + location.search);
}

function isViewFragment(hash) {
  return /^#[te]=/.test(hash);
}

function readUrl({ hash }) {
  const anchor = /^#e(\d+)$/.exec(hash);
  if (anchor !== null) {
    if (points[Number(anchor[1])] !== undefined) open(points[Number(anchor[1])]);
    return;
  }
  if (!isViewFragment(hash)) return;
  const parameters = new URLSearchParams(hash.slice(1));
  const [since, until] = (parameters.get("t") ?? "").split(",").map(Number);
  if (Number.isFinite(since) && Number.isFinite(until) && since < until) view.set(since, until);
  const point = byId.get(parameters.get("e"));
  if (point !== undefined) select(point);
}

// `writeUrl` may have replaced `location` before the event arrives.
addEventListener("hashchange", (event) => readUrl(new URL(event.newURL)));

// Expand the details for printing.
addEventListener("beforeprint", () => {
  for (const details of document.querySelectorAll(".account details")) details.open = true;
});
