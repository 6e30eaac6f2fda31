/* Write availability, incidents and lag on one time axis. Periods without data are unknown. */

const CHART = { left: 72, right: 6, incidents: 13, writes: 30, barHeight: 22, top: 86, bottom: 206, height: 230 };
const MIN_OUTAGE_WIDTH = 3; // pixels, so that an outage of a fraction of a second is visible
const MIN_SPAN = 60;        // seconds that the chart covers at least
const COLORED_MEMBERS = 6;  // the members with the highest lag get a color
const TICK_STEPS = [60, 120, 300, 600, 900, 1800, 3600, 7200, 10800]; // seconds
const WRITE_STATES = { accepted: "primary running", refused: "no writable leader", standby: "standby cluster, read-only" };

function showTrends() {
  const trends = state.trends;
  for (const button of $("ranges").children) button.setAttribute("aria-pressed", String(Number(button.value) === state.minutes));
  if (!trends) return;
  const width = $("plot").clientWidth;
  const x = (at) => CHART.left + Math.min(1, Math.max(0, (at - trends.since) / (trends.until - trends.since))) * (width - CHART.left - CHART.right);
  const series = lagSeries(trends);
  const highest = 4 * 2 ** Math.ceil(Math.log2(Math.max(1024, ...series.map((one) => one.peak)) / 4));
  const y = (lag) => CHART.bottom - (lag / highest) * (CHART.bottom - CHART.top);
  $("chart").setAttribute("viewBox", `0 0 ${width} ${CHART.height}`);
  setChildren($("marks"), [
    ...drawGaps(trends, series, x), ...drawAxes(trends, x, y, highest, width), ...drawWrites(trends, x),
    ...series.toReversed().map((one) => drawLag(one, trends, x, y)), ...drawIncidents(trends, x),
  ]);
  const named = series.slice(0, COLORED_MEMBERS).map((one) => createElement("li", `${one.name}: peak ${size(one.peak)}`, `key ${one.color}`));
  const rest = series.length > COLORED_MEMBERS ? [createElement("li", `${series.length - COLORED_MEMBERS} with less lag`, "key other")] : [];
  setChildren($("lag-legend"), [...named, ...rest]);
  const total = (kind) => trends.writes.filter((one) => !kind || one.state === kind).reduce((sum, one) => sum + one.until - one.since, 0);
  const totals = [...Object.entries(WRITE_STATES).map(([kind, text]) => [kind, text, total(kind)]), ["unknown", "unknown", trends.until - trends.since - total()]];
  setChildren($("writes-legend"), totals.filter(([, , seconds]) => seconds >= 0.01).map(([kind, text, seconds]) => createElement("li", `${text}: ${kind === "refused" ? outageLength(outagesIn(trends)) : duration(seconds)}`, `swatch ${kind}`)));
  setText($("trends-age"), `until ${formatTime(trends.until * 1000, { withDate: false })}`);
}

/* Return the time from which the trends have data. */
function startOfData({ since, until, writes, lag, lag_since: lagSince, lag_step: step }) {
  const lagStarts = Object.values(lag).map((values) => lagSince + (values.findIndex((one) => one !== null) + 1) * step);
  return Math.max(since, Math.min(until - MIN_SPAN, writes[0]?.since ?? until, ...lagStarts));
}

/* Join the consecutive periods without a writable leader. Next to an unknown period, an outage may have been longer. */
function outagesIn({ writes }) {
  const meet = (earlier, later) => Boolean(earlier && later) && later.since - earlier.until < 0.01;
  const outages = [];
  writes.forEach((one, index) => {
    if (one.state !== "refused") return;
    if (!meet(outages.at(-1), one)) outages.push({ ...one, hasStart: meet(writes[index - 1], one) });
    Object.assign(outages.at(-1), { until: one.until, hasEnd: meet(one, writes[index + 1]) });
  });
  return outages;
}

function outageLength(outages) {
  const length = duration(outages.reduce((sum, one) => sum + one.until - one.since, 0));
  return outages.every((one) => one.hasStart && one.hasEnd) ? length : `at least ${length}`;
}

/* Return the members by descending peak lag. Colors follow the names, so that they rarely change. */
function lagSeries(trends) {
  const series = Object.entries(trends.lag).map(([name, values]) => ({ name, values, peak: Math.max(...values) })).sort((one, other) => other.peak - one.peak);
  const colored = series.slice(0, COLORED_MEMBERS).map((one) => one.name).sort();
  return series.map((one) => ({ ...one, color: colored.includes(one.name) ? `color${colored.indexOf(one.name)}` : "other" }));
}

function drawAxes(trends, x, y, highest, width) {
  const label = (text, at) => createSvg("text", { x: CHART.left - 8, y: at + 4, class: "end" }, text);
  const parts = [label("Incidents", CHART.incidents), label("Writes", CHART.writes + CHART.barHeight / 2), label("Lag", CHART.top - 16)];
  for (const lag of [0, highest / 2, highest]) {
    parts.push(createSvg("line", { x1: CHART.left, x2: x(trends.until), y1: y(lag), y2: y(lag), class: "grid" }), label(size(lag).replace(".0", ""), y(lag)));
  }
  const step = TICK_STEPS.find((one) => ((trends.until - trends.since) / one) * 70 <= width - CHART.left) ?? TICK_STEPS.at(-1);
  const now = new Date(trends.until * 1000);
  const shift = now.getTimezoneOffset() * 60;
  for (let at = Math.ceil((trends.since - shift) / step) * step + shift; at <= trends.until; at += step) {
    parts.push(createSvg("line", { x1: x(at), x2: x(at), y1: CHART.bottom, y2: CHART.bottom + 4, class: "grid" }));
    if (x(at) > CHART.left + 14 && x(at) < width - 18) parts.push(createSvg("text", { x: x(at), y: CHART.bottom + 18, class: "middle" }, localIso(new Date(at * 1000)).slice(11, 16)));
  }
  return [...parts, createSvg("text", { x: 0, y: CHART.bottom + 18 }, formatZone(now))];
}

/* Hatch the periods for which no member has a lag value. */
function drawGaps(trends, series, x) {
  const gaps = [];
  const count = Math.floor((trends.until - trends.lag_since) / trends.lag_step);
  for (let index = 0; index < count; index += 1) {
    if (series.some((one) => one.values[index] !== null)) continue;
    if (gaps.at(-1)?.end === index) gaps.at(-1).end += 1;
    else gaps.push({ start: index, end: index + 1 });
  }
  const edge = (index) => x(index ? trends.lag_since + index * trends.lag_step : trends.since);
  return gaps.map(({ start, end }) => createSvg("rect", { x: edge(start), width: edge(end) - edge(start), y: CHART.top, height: CHART.bottom - CHART.top, class: "unknown gap" }));
}

function drawWrites(trends, x) {
  const bar = (left, width, kind) => createSvg("rect", { x: left, width, y: CHART.writes, height: CHART.barHeight, class: kind });
  const parts = [bar(CHART.left, x(trends.until) - CHART.left, "unknown")];
  for (const one of trends.writes.filter((period) => period.state !== "refused")) {
    const width = x(one.until) - x(one.since);
    parts.push(bar(x(one.since), width, one.state));
    if (one.leader && width > one.leader.length * 8 + 16) parts.push(createSvg("text", { x: x(one.since) + 8, y: CHART.writes + 15, class: "term" }, one.leader));
  }
  for (const one of trends.writes.filter((period) => period.state === "refused")) {
    parts.push(bar(x(one.since), Math.max(MIN_OUTAGE_WIDTH, x(one.until) - x(one.since)), "refused"));
  }
  return parts;
}

function drawLag({ values, color }, trends, x, y) {
  const steps = values.map((lag, index) => {
    if (lag === null) return "";
    const point = `${x(trends.lag_since + (index + 0.5) * trends.lag_step).toFixed(1)},${y(lag).toFixed(1)}`;
    return typeof values[index - 1] === "number" ? `L${point}` : `M${point}h0`;
  });
  return createSvg("path", { d: steps.join(""), class: `lag ${color}` });
}

const incidentsIn = (trends) => (trends.incidents ?? incidentsOf(state.overview)).filter((one) => Date.parse(startOf(one)) / 1000 >= trends.since);

function drawIncidents(trends, x) {
  return incidentsIn(trends).map((one) => {
    const [at, y] = [x(Date.parse(startOf(one)) / 1000), CHART.incidents];
    const href = reportAddress(one);
    return createSvg("a", { class: `incident ${["outage", "degraded"].includes(one.weight) ? one.weight : "notice"}`, ...(href && { href, target: "_blank", rel: "noopener" }) },
      createSvg("title", {}, `${formatTime(startOf(one))}: ${summarizeIncident(one)}`),
      createSvg("path", { d: `M${at},${y}V${CHART.writes}M${at},${CHART.writes + CHART.barHeight}V${CHART.bottom}` }),
      createSvg("circle", { cx: at, cy: y, r: 6 }));
  });
}

/* Show the values under the pointer. */
function showReadout(event) {
  const trends = state.trends;
  const { left, width } = $("plot").getBoundingClientRect();
  const offset = event.clientX - left;
  const perPixel = trends && (trends.until - trends.since) / (width - CHART.left - CHART.right);
  $("readout").hidden = !trends || offset < CHART.left || offset > width - CHART.right;
  if ($("readout").hidden) return;
  const at = trends.since + (offset - CHART.left) * perPixel;
  const outage = outagesIn(trends).find((one) => one.since <= at + 2 * perPixel && at - 2 * perPixel <= one.until);
  const period = outage ?? trends.writes.find((one) => one.since <= at && at <= one.until);
  const index = Math.floor((at - trends.lag_since) / trends.lag_step);
  const lags = lagSeries(trends).map((one) => ({ ...one, lag: one.values[index] ?? null })).filter((one) => one.lag !== null).sort((one, other) => other.lag - one.lag);
  $("readout").replaceChildren(
    createElement("b", formatTime(at * 1000, { withDate: false })),
    createElement("div", period ? `${WRITE_STATES[period.state]}${outage ? ` for ${outageLength([outage])}` : ` (${period.leader})`}` : "write availability unknown"),
    ...lags.slice(0, COLORED_MEMBERS).map((one) => createElement("div", `${one.name}: ${size(one.lag)}`, `key ${one.color}`)),
    ...incidentsIn(trends).filter((one) => Math.abs(Date.parse(startOf(one)) / 1000 - at) < 7 * perPixel).map((one) => createElement("p", summarizeIncident(one))));
  const tip = $("readout").offsetWidth;
  $("readout").style.left = `${Math.max(0, offset + 12 + tip > width ? offset - 12 - tip : offset + 12)}px`;
}

$("plot").addEventListener("pointermove", showReadout);
$("plot").addEventListener("pointerdown", showReadout);
$("plot").addEventListener("pointerleave", () => { $("readout").hidden = true; });
$("ranges").addEventListener("click", (event) => {
  if (!event.target.value) return;
  state.minutes = Number(event.target.value);
  loadTrends();
});
new ResizeObserver(showTrends).observe($("plot"));
