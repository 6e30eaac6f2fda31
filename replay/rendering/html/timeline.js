// Handles pointer, wheel and keyboard input for the timeline, and initializes the page.

/** Idle milliseconds before the URL is updated and the view is announced. Browsers limit
 * the rate of URL changes, and frequent announcements would disturb screen reader users. */
const IDLE_DELAY_MS = 300;

/** Maximum pointer movement in pixels that still counts as a click. */
const CLICK_TOLERANCE = 4;

/** Radius in pixels around a mark within which the pointer hits it. */
const HIT_RADIUS = 10;

/** Zoom rate per unit of wheel movement. */
const ZOOM_RATE = 0.0018;

const tip = document.createElement("div");
tip.className = "tip";
tip.hidden = true;

const pointers = new Map();
let drag = null;

function plotX(event) {
  return event.clientX - chart.getBoundingClientRect().left - plot.left;
}

function rowAt(event) {
  const element = document.elementFromPoint(event.clientX, event.clientY)?.closest("[data-row]");
  return element ? rows[Number(element.dataset.row)] : null;
}

function clusterAt(row, x) {
  if (row === null) return null;
  let nearest = null;
  let distance = HIT_RADIUS;
  for (const cluster of row.clusters) {
    const gap = Math.max(cluster.left - x, x - cluster.right, 0);
    if (gap < distance) [nearest, distance] = [cluster, gap];
  }
  return nearest;
}

// One pointer drags, and two pointers pinch to zoom.

chart.addEventListener("pointerdown", (event) => {
  if (event.button !== 0 || event.target.closest("button") || plotX(event) < 0) return;
  pointers.set(event.pointerId, event.clientX);
  drag = { x: event.clientX, from: [view.since, view.until], spread: spread(), moved: false };
});

chart.addEventListener("pointermove", (event) => {
  if (!pointers.has(event.pointerId)) {
    hover(event);
    return;
  }
  pointers.set(event.pointerId, event.clientX);
  const [since, until] = drag.from;
  if (pointers.size > 1) {
    const factor = drag.spread / Math.max(spread(), 1);
    const around = (since + until) / 2;
    view.set(around - ((until - since) / 2) * factor, around + ((until - since) / 2) * factor);
    drag.moved = true;
    return;
  }
  const by = event.clientX - drag.x;
  if (!drag.moved && Math.abs(by) < CLICK_TOLERANCE) return;
  if (!drag.moved) chart.setPointerCapture(event.pointerId);
  drag.moved = true;
  chart.classList.add("dragged");
  unhover();
  const moved = (by / plot.width) * (until - since);
  view.set(since - moved, until - moved);
});

for (const kind of ["pointerup", "pointercancel"]) {
  chart.addEventListener(kind, (event) => {
    if (!pointers.delete(event.pointerId)) return;
    chart.classList.remove("dragged");
    if (kind === "pointerup" && !drag.moved) click(event);
    // The remaining finger continues the drag from here.
    drag = { x: [...pointers.values()][0], from: [view.since, view.until], spread: spread(), moved: true };
  });
}

function spread() {
  const [one, other] = pointers.values();
  return other === undefined ? 0 : Math.max(Math.abs(one - other), 1);
}

function click(event) {
  const cluster = clusterAt(rowAt(event), plotX(event));
  if (cluster === null) {
    select(null);
    return;
  }
  const [earliest, latest] = [cluster.points[0], cluster.points.at(-1)];
  const canSeparate = latest.at - earliest.at > MIN_SPAN / 20 && view.span > MIN_SPAN * 1.01;
  if (cluster.points.length > 1 && canSeparate) view.frame(earliest.at, latest.at, 0.4);
  else open(cluster.points.find((point) => point.isDecision) ?? earliest);
}

chart.addEventListener("dblclick", (event) => {
  const x = plotX(event);
  if (x >= 0 && clusterAt(rowAt(event), x) === null) view.show(...view.zoom(0.4, timeAt(x)));
});

chart.addEventListener(
  "wheel",
  (event) => {
    const x = plotX(event);
    if (x < 0) return;
    const size = event.deltaMode === 0 ? 1 : 30; // some browsers report lines
    if (Math.abs(event.deltaX) > Math.abs(event.deltaY) || event.shiftKey) {
      event.preventDefault();
      view.set(...view.pan((((event.deltaX || event.deltaY) * size) / plot.width) * 0.8));
    } else if (event.ctrlKey || event.metaKey || chart.contains(document.activeElement)) {
      event.preventDefault();
      const pinched = event.ctrlKey && Math.abs(event.deltaY) < 50 ? 5 : 1;
      view.set(...view.zoom(Math.exp(event.deltaY * size * ZOOM_RATE * pinched), timeAt(x)));
    }
  },
  { passive: false },
);

// Hit testing for the pointer.

function hover(event) {
  const x = plotX(event);
  if (x < 0 || event.pointerType === "touch") {
    unhover();
    return;
  }
  const row = rowAt(event);
  const cluster = clusterAt(row, x);
  shown.cursor = timeAt(x);
  shown.hovered = cluster === null ? null : cluster.points[0];
  chart.classList.toggle("on-mark", cluster !== null);
  tip.textContent = cluster === null ? barText(row, shown.cursor) : clusterText(cluster);
  tip.hidden = false;
  const box = chart.getBoundingClientRect();
  const left = event.clientX - box.left + 14;
  tip.style.left = `${Math.max(Math.min(left, box.width - tip.offsetWidth - 4), 0)}px`;
  tip.style.top = `${event.clientY - box.top + 18}px`;
  scheduleDraw();
}

function unhover() {
  shown.cursor = null;
  shown.hovered = null;
  tip.hidden = true;
  chart.classList.remove("on-mark");
  scheduleDraw();
}

function barText(row, at) {
  const here = `${formatClock(report.zero + at)} ${formatZone()}  ${formatOffset(at, view.span / 1000)}`;
  const bar = row?.bars.find((one) => one.since <= at && at < one.until);
  if (bar === undefined) return here;
  const record = bar.record > 0 ? `, record ${bar.record}` : "";
  return `${row.member}, ${row.label}: ${bar.text}\n${formatDuration(bar.until - bar.since)} from ${formatClock(report.zero + bar.since)}${record}\n${here}`;
}

function clusterText(cluster) {
  const lines = cluster.points.slice(0, 5).map((point) => {
    const text = getHeadline(point).querySelector(".text").textContent;
    return `${formatClock(report.zero + point.at)}  ${formatOffset(point.at, 0.001)}  ${text}`;
  });
  const more = cluster.points.length - lines.length;
  return more > 0 ? `${lines.join("\n")}\nand ${more} more` : lines.join("\n");
}

chart.addEventListener("pointerleave", unhover);

// In the overview, the user can drag the window or draw a new one.

overview.addEventListener("pointerdown", (event) => {
  const box = overview.getBoundingClientRect();
  const timeOf = (x) => report.since + ((x - box.left) / box.width) * (report.until - report.since);
  const start = timeOf(event.clientX);
  const from = [view.since, view.until];
  const isInside = start > from[0] && start < from[1] && !view.isWhole;
  overview.setPointerCapture(event.pointerId);
  const move = (moved) => {
    const now = timeOf(moved.clientX);
    if (isInside) view.set(from[0] + now - start, from[1] + now - start);
    else if (Math.abs(moved.clientX - event.clientX) > CLICK_TOLERANCE) view.set(Math.min(start, now), Math.max(start, now));
  };
  const end = (ended) => {
    overview.removeEventListener("pointermove", move);
    const isClick = Math.abs(ended.clientX - event.clientX) <= CLICK_TOLERANCE;
    if (isClick && !isInside) view.show(start - view.span / 2, start + view.span / 2);
  };
  overview.addEventListener("pointermove", move);
  overview.addEventListener("pointerup", end, { once: true });
});

// Keyboard input. The timeline handles scrolling keys only while it has the focus.

const globalKeys = {
  "+": () => actions.closer(),
  "=": () => actions.closer(),
  "-": () => actions.further(),
  0: () => actions.all(),
  j: () => step(1),
  k: () => step(-1),
  c: () => document.querySelector("[data-does=chain]").click(),
  o: () => actions.outage(),
  "/": () => search.focus(),
  "?": () => actions.help(),
  Escape: () => (dock.hidden ? select(null) : closeDock()),
};

const timelineKeys = {
  Home: () => first(false),
  End: () => first(true),
  Enter: () => shown.selected !== null && open(shown.selected),
  ArrowLeft: (event) => (event.shiftKey ? step(-1) : view.show(...view.pan(-0.2))),
  ArrowRight: (event) => (event.shiftKey ? step(1) : view.show(...view.pan(0.2))),
};

addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  const isTyping = event.target.closest("input");
  if (isTyping && event.key !== "Escape") return;
  if (document.querySelector("dialog[open]")) return;
  const own = event.target === chart ? timelineKeys[event.key] : undefined;
  const call = own ?? globalKeys[event.key];
  if (call === undefined) return;
  event.preventDefault();
  if (isTyping) event.target.blur();
  else call(event);
});

const visible = document.getElementById("visible");

function updateVisibleRange() {
  const { step: precise } = computeTicks(view.since, view.until, 100);
  const digits = decimalPlaces(precise);
  visible.textContent =
    `${formatClock(report.zero + view.since, digits)} to ${formatClock(report.zero + view.until, digits)} ${formatZone()}, ${formatDuration(view.span)}`;
}

let idleTimer = 0;

/** Once the view is idle, updates the URL and notifies screen readers. */
function updateWhenIdle() {
  clearTimeout(idleTimer);
  idleTimer = setTimeout(() => {
    writeUrl();
    if (document.activeElement === chart && shown.selected === null) announcer.textContent = visible.textContent;
  }, IDLE_DELAY_MS);
}

/** With more members than this, those that were not the leader start collapsed. */
const MAX_EXPANDED_MEMBERS = 4;

function makeFoldable(group) {
  const name = group.querySelector(".name");
  const button = document.createElement("button");
  button.type = "button";
  button.className = "fold";
  button.setAttribute("aria-expanded", "true");
  name.replaceWith(button);
  button.append(name);
  button.addEventListener("click", () => fold(group, !group.classList.contains("folded")));
}

function fold(group, isFolded) {
  group.classList.toggle("folded", isFolded);
  group.querySelector(".fold").setAttribute("aria-expanded", String(!isFolded));
  measure();
  scheduleDraw();
}

/** Makes a phase name a link to its time range in the timeline. */
function linkPhase(name) {
  const [since, until] = report.phases[Number(name.dataset.phase)];
  const button = document.createElement("button");
  button.type = "button";
  button.title = "Show this phase in the timeline";
  button.append(...name.childNodes);
  name.append(button);
  button.addEventListener("click", () => {
    document.getElementById("timeline").scrollIntoView({ block: "start" });
    view.frame(since, until, 0.5);
  });
}

/** Tracks which rows are on the screen, so that the others need not be drawn. */
function watchRows() {
  const watch = new IntersectionObserver(
    (entries) => {
      for (const { target, isIntersecting } of entries) rows[Number(target.dataset.row)].isOnScreen = isIntersecting;
      scheduleDraw();
    },
    { rootMargin: "15%" },
  );
  for (const row of rows) watch.observe(row.element);
}

function initialize() {
  document.documentElement.classList.add("scripted");
  for (const hidden of document.querySelectorAll(".controls[hidden], .overview[hidden]")) hidden.hidden = false;
  const groups = [...chart.querySelectorAll(".group")];
  groups.forEach(makeFoldable);
  for (const name of document.querySelectorAll("[data-phase]")) linkPhase(name);
  document.querySelector("[data-does=chain]").setAttribute("aria-pressed", String(shown.chain));
  document.querySelector("[data-does=outage]").hidden = report.outage === null;
  chart.append(under, over, tip);
  document.body.append(announcer);
  chart.tabIndex = 0;
  chart.setAttribute("role", "application");
  chart.setAttribute("aria-label", "Timeline. Plus and minus zoom, arrows move, j and k go from event to event, Enter opens one, question mark shows all keys.");
  view.changed.push(scheduleDraw, updateVisibleRange, updateWhenIdle);
  selectionChanged.push(updateWhenIdle);
  new ResizeObserver(() => {
    measure();
    scheduleDraw();
  }).observe(chart);
  for (const group of groups.length > MAX_EXPANDED_MEMBERS ? groups : []) if (group.matches(".aside")) fold(group, true);
  watchRows();
  measure();
  draw();
  updateVisibleRange();
  readUrl(location);
}

initialize();
