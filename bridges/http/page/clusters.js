/* The cluster list of `regnalctl ui`. Clusters that need attention come first. */

const LEVELS = ["bad", "warn", "unknown", "good"];
const MAX_CHIPS = 12;
const MAX_WARNINGS = 2;

const state = { listing: null, at: 0 };

async function poll() {
  if (document.hidden) return;
  try {
    const response = await fetch("/clusters", { cache: "no-store", signal: AbortSignal.timeout(STALE_AFTER) });
    if (response.ok) Object.assign(state, { listing: await response.json(), at: Date.now() });
  } catch (error) {
    // The page shows the age of the data.
  }
  showFreshness(state.at, "Every 2 s");
  if (state.listing) showClusters(state.listing);
}

function showClusters({ namespace, error, clusters }) {
  const isStale = Date.now() - state.at > STALE_AFTER;
  const summaries = clusters.map(summarize).sort((one, other) => LEVELS.indexOf(one.level) - LEVELS.indexOf(other.level));
  const troubled = summaries.filter((one) => one.level === "bad" || one.level === "warn").length;
  const isUnprobed = summaries.some((one) => one.level === "unknown");
  const total = `${clusters.length} ${clusters.length === 1 ? "cluster" : "clusters"}`;
  let title = troubled ? `${troubled} of ${total} ${troubled === 1 ? "needs" : "need"} attention` : `${total}, ${isUnprobed ? "not all queried yet" : "no problems found"}`;
  if (!clusters.length) title = error ? "The clusters are unknown" : "The namespace has no clusters";
  if (isStale) title = "regnalctl does not respond: the state of the clusters is unknown";
  document.title = title;
  document.body.classList.toggle("stale", isStale);
  setText($("namespace"), namespace);
  $("verdict").className = isStale || error ? "bad" : summaries[0]?.level ?? "";
  setText($("verdict").querySelector("h1"), title);
  setChildren($("verdict").querySelector("ul"), error ? [createElement("li", error)] : []);
  const focused = document.activeElement?.getAttribute("href");
  setChildren($("clusters"), summaries.map(clusterCard));
  if (focused) $("clusters").querySelector(`[href="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
}

function summarize({ overview, forecast }) {
  const probeOf = (name) => forecast?.members.find((one) => one.name === name);
  const summary = headline(overview, probeOf);
  const isAtRisk = !forecast?.failover?.successor || forecast.failover.doubt || forecast.backup.problem;
  return { ...summary, level: summary.level === "good" && isAtRisk ? "warn" : summary.level, overview, forecast, probeOf };
}

function clusterCard({ overview, forecast, probeOf, title, level, warnings }) {
  const card = createElement("a", null, `card ${level}`);
  card.setAttribute("href", `/clusters/${encodeURIComponent(clusterName(overview))}/ui`);
  const head = createElement("div", null, "title");
  const age = overview.store_age === null ? "not read yet" : `read ${duration(overview.store_age + secondsSince(state.at))} ago`;
  head.append(createElement("h2", clusterTitle(overview)), createElement("span", [overview.software, age].filter(Boolean).join(", "), "age"));
  const isHealthy = (one) => probeOf(one.name)?.answered !== false && (isLeader(one) ? HEALTHY.includes(one.state) : isReplicating(one));
  const members = overview.cluster.members.toSorted((one, other) => isLeader(other) - isLeader(one) || isHealthy(one) - isHealthy(other));
  const chips = createElement("ul", null, "chips");
  chips.append(...members.slice(0, MAX_CHIPS).map((one) => createElement("li", one.name, `${isLeader(one) ? "leader" : ""} ${isHealthy(one) ? "" : "unhealthy"}`)));
  if (members.length > MAX_CHIPS) chips.append(createElement("li", `and ${members.length - MAX_CHIPS} more`));
  const lags = members.map(lagOf).filter((one) => one !== undefined);
  const { failover, backup } = forecast ?? {};
  const facts = createElement("dl");
  pairs(facts, [
    ["Failover", !failover ? "unknown" : !failover.successor ? "not expected" : failover.doubt ? "in doubt" : `${failover.successor} expected, ${describeDelay(failover)}`,
      failover?.blocker ?? failover?.doubt ?? forecast?.unknown, failover?.blocker ? "bad-word" : failover?.doubt && "warn-word"],
    ["Highest lag", lags.length && overview.cluster_is_known ? size(Math.max(...lags)) : "unknown"],
    ["Last backup", backup?.ended ? `${duration(state.listing.now - backup.ended)} ago` : "unknown", backup?.problem, backup?.problem && "bad-word"],
  ]);
  card.append(head, createElement("p", title, level === "bad" ? "bad-word" : ""), ...warnings.slice(0, MAX_WARNINGS).map((text) => createElement("p", text, "hint")), chips, facts);
  const item = createElement("li");
  item.append(card);
  return item;
}

document.addEventListener("visibilitychange", poll);
setInterval(poll, POLL_INTERVAL);
poll();
