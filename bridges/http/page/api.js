/* Requests to the server that sent this page. */

const PROBE_INTERVAL = 5000;  // milliseconds between probes of all members
const PROBE_LIFETIME = 20000; // milliseconds for which the result of a probe counts
const SLOTS_INTERVAL = 10000; // milliseconds between requests for the replication slots
const PASS_INTERVAL = 10000;  // milliseconds between renewals of the cookie for reports, which a restart invalidates
const REPLY_TIMEOUT = 10000;  // milliseconds for which the page waits for a request that normally completes at once
const OVERVIEW_INCIDENTS = 10;
const MAX_EVENTS = 12;
const OPENING_MINUTES = 60; // the longest period that the chart shows until the user chooses one

/* `regnalctl ui` serves each cluster under its own path. */
const BASE = location.pathname.match(/^\/clusters\/[^/]+/)?.[0] ?? "";

/* Return the URL of a path on the page's server, with the prefix that `regnalctl ui` or a reverse proxy adds. */
const ownAddress = (path) => location.origin + (location.pathname.match(/^(.*?)\/+ui\/*$/)?.[1] ?? BASE) + path;

const state = {
  credentials: null, passAskedAt: 0, authorized: true, forbidden: false, streaming: false, overview: null, at: 0, clockOffset: 0,
  forecast: null, probeResults: new Map(), probedAt: 0, slots: null, slotsAskedAt: 0, trends: null, minutes: null,
  absence: null, // the response of `regnalctl ui` if it no longer has the cluster
};

/* An observer is read-only, and its page has no buttons. */
const isObserver = () => Boolean(state.overview?.observes);

/* Return the Unix time on the server, whose clock can differ from the browser's. */
const serverTime = () => Date.now() / 1000 + state.clockOffset;

async function request(path, options = {}) {
  const { credentials } = state;
  // With the last header, status 401 does not open the browser's login prompt. The page has its own dialog.
  const headers = { ...(credentials && { Authorization: credentials }), ...options.headers, "X-Requested-With": "regnal-console" };
  const response = await fetch(ownAddress(path), { ...options, headers, cache: "no-store" });
  if (response.status === 401 && credentials === state.credentials) {
    state.authorized = false;
    showSignIn();
  }
  if (response.status === 403) state.forbidden = true;
  return response;
}

/* Return the status and the text of the response, or null if none arrives in time. */
async function fetchReply(path, options) {
  try {
    const response = await request(path, { ...options, signal: AbortSignal.timeout(REPLY_TIMEOUT) });
    return { status: response.status, text: (await response.text()) || `status ${response.status}` };
  } catch (error) {
    return null;
  }
}

async function fetchDocument(path) {
  const response = await request(path, { signal: AbortSignal.timeout(STALE_AFTER) });
  if (!response.ok) throw Object.assign(new Error(await response.text()), { status: response.status });
  return response.json();
}

async function poll() {
  // The ages must also advance while a frozen member leaves the requests unanswered.
  if (state.overview && Date.now() - state.at > 1.5 * POLL_INTERVAL) show(state.overview);
  try {
    const before = state.overview;
    state.overview = await fetchDocument("/overview");
    state.at = Date.now();
    state.absence = null;
    if (isObserver() && !recentForecast()) recordProbe(state.overview.answers, state.at);
    if (state.forecast && state.forecast.leader !== (leaderOf(state.overview)?.name ?? null)) state.probedAt = 0;
    if (before && before.verdict.leader_loss !== state.overview.verdict.leader_loss) state.probedAt = 0;
  } catch (error) {
    // After any other error, the page shows the age of the data.
    state.absence = BASE && error.status === 404 ? error.message : null;
  }
  if (state.overview) show(state.overview);
  showFreshness(state.absence ? Date.now() : state.at, state.streaming ? "Live" : "Every 2 s");
}

/* Store the results of a probe, with the time of each member's last response. */
function recordProbe(results, at) {
  state.probeResults = new Map(results.map((one) =>
    [one.name, { ...one, at, answeredAt: one.answered ? at : state.probeResults.get(one.name)?.answeredAt }]));
}

/* Return the member's latest probe result, or undefined if there is no recent one. */
function recentProbe(name) {
  const result = state.probeResults.get(name);
  return result && Date.now() - result.at < PROBE_LIFETIME ? result : undefined;
}

const recentForecast = () => (state.forecast && Date.now() - state.forecast.at < PROBE_LIFETIME ? state.forecast : null);

/* Have the server query all members. Their responses also confirm the latest part of the trends. */
async function probe() {
  state.probedAt = Date.now();
  try {
    const forecast = await fetchDocument("/forecast");
    state.forecast = { ...forecast, at: Date.now() - forecast.age * 1000 };
    recordProbe(forecast.members, state.forecast.at);
  } catch (error) {
    // The last result expires after PROBE_LIFETIME.
  }
  await poll(); // the server now also has the incidents of the other members
  await loadTrends();
}

async function loadTrends() {
  const minutes = state.minutes;
  try {
    const trends = await fetchDocument(`/trends?minutes=${minutes ?? OPENING_MINUTES}`);
    if (minutes === null) trends.since = startOfData(trends);
    state.clockOffset = trends.until - Date.now() / 1000;
    const oldest = !hasMergedIncidents(state.overview) && state.overview?.incidents[OVERVIEW_INCIDENTS - 1];
    if (oldest && Date.parse(oldest.began) / 1000 > trends.since) trends.incidents = await fetchDocument("/incidents");
    if (minutes === state.minutes) state.trends = trends;
  } catch (error) {
    // The chart shows the time at which its data ends.
  }
  showTrends();
}

/* A member journals each request that it denies, so the page does not repeat one by itself. */
const mayReadProtected = () => state.authorized && !state.forbidden && !BASE;

/* Return the verdicts on a switchover at this moment as `members`, or else the reason as `failure`. */
async function fetchCandidates() {
  const reply = await fetchReply("/candidates");
  if (reply?.status !== 200) return { failure: reply?.text ?? `${state.overview.name} does not respond.` };
  const { members, slots } = JSON.parse(reply.text);
  state.slots = { lags: slots, at: Date.now() };
  return { members };
}

/* Follow this member's event stream. Each event triggers an immediate poll. */
async function follow() {
  if (state.streaming) return;
  state.streaming = true;
  try {
    const response = await request("/events");
    if (!response.ok) return;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      const frames = (rest + value).split("\n\n");
      rest = frames.pop();
      for (const frame of frames) {
        const data = frame.split("\n").find((line) => line.startsWith("data: "));
        if (data) showEvent(JSON.parse(data.slice(6)));
      }
    }
  } catch (error) {
    // Regular polling continues, and the next poll reconnects.
  } finally {
    state.streaming = false;
  }
}
