/* The cluster list of `regnalctl ui`. Clusters that need attention come first. */

const MAX_CHIPS = 12;
const MAX_FINDINGS = 2;
const LIST_TIMEOUT = 20000; // milliseconds for which the page waits for the list, which a busy host can need

const state = { listing: null, at: 0, isWaiting: false };

async function poll() {
  if (document.hidden) return;
  // A tab that was hidden must not show its old data as current while it waits.
  if (Date.now() - state.at > STALE_AFTER) showState();
  if (state.isWaiting) return;
  state.isWaiting = true;
  try {
    const response = await fetch("/clusters", { cache: "no-store", signal: AbortSignal.timeout(LIST_TIMEOUT) });
    if (response.ok) Object.assign(state, { listing: await response.json(), at: Date.now() });
  } catch (error) {
    // The page shows the age of the data.
  }
  state.isWaiting = false;
  showState();
}

function showState() {
  showFreshness(state.at, "Every 2 s");
  if (state.listing) showClusters(state.listing);
}

function showClusters({ namespace, error, missing, clusters }) {
  const isStale = Date.now() - state.at > STALE_AFTER;
  const rank = ({ overview }) => Object.keys(LEVELS).indexOf(overview.verdict.level);
  const sorted = clusters.toSorted((one, other) => rank(one) - rank(other));
  const troubled = clusters.filter((one) => one.overview.verdict.level !== "safe").length;
  const total = `${clusters.length} ${clusters.length === 1 ? "cluster" : "clusters"}`;
  let title = troubled ? `${troubled} of ${total} ${troubled === 1 ? "needs" : "need"} attention` : `${clusters.length} of ${total} ${clusters.length === 1 ? "is" : "are"} safe`;
  if (!clusters.length) title = error ? "The clusters are unknown" : missing.length ? "No cluster was found" : "The namespace has no clusters";
  if (isStale) title = "No recent response from regnalctl: the state of the clusters is unknown";
  const problems = [error, ...missing.map((name) => `The namespace ${namespace} has no cluster named ${name}.`)].filter(Boolean);
  document.title = title;
  document.body.classList.toggle("stale", isStale);
  setText($("namespace"), namespace);
  $("verdict").className = isStale || problems.length ? "unknown" : sorted[0]?.overview.verdict.level ?? "";
  setText($("verdict").querySelector("h1"), title);
  setChildren($("verdict").querySelector("ul"), problems.map((one) => createElement("li", one, "critical")));
  const focused = document.activeElement?.getAttribute("href");
  setChildren($("clusters"), sorted.map(clusterCard));
  if (focused) $("clusters").querySelector(`[href="${CSS.escape(focused)}"]`)?.focus({ preventScroll: true });
}

function clusterCard({ overview, forecast }) {
  const probeOf = (name) => forecast?.members.find((one) => one.name === name);
  const card = createElement("a", null, `card ${overview.verdict.level}`);
  card.setAttribute("href", `/clusters/${encodeURIComponent(clusterName(overview))}/ui`);
  const head = createElement("div", null, "title");
  const age = overview.store_age === null ? "not read yet" : `read ${duration(overview.store_age + secondsSince(state.at))} ago`;
  head.append(createElement("h2", clusterTitle(overview)), createElement("span", [overview.software, age].filter(Boolean).join(", "), "age"));
  const isHealthy = (one) => probeOf(one.name)?.answered !== false && (isLeader(one) ? HEALTHY.includes(one.state) : isReplicating(one));
  const members = overview.cluster.members.toSorted((one, other) => isLeader(other) - isLeader(one) || isHealthy(one) - isHealthy(other));
  const names = members.map((one) => createElement("li", one.name, `${isLeader(one) ? "leader" : ""} ${isHealthy(one) ? "" : "unhealthy"}`));
  names.splice(leaderOf(overview) ? 1 : 0, 0, ...overview.lost_members.map((one) => createElement("li", one.name, "unhealthy absent")));
  const chips = shortList("chips", MAX_CHIPS, names);
  const lags = members.map(lagOf).filter((one) => one !== undefined);
  const { failover, backup } = forecast ?? {};
  const facts = createElement("dl");
  pairs(facts, [
    ["Failover", !failover ? "unknown" : !failover.successor ? "not expected" : failover.doubt ? "in doubt" : `${failover.successor} expected, ${describeDelay(failover)}`,
      failover?.blocker ?? failover?.doubt ?? forecast?.unknown, failover?.blocker ? "bad-word" : failover?.doubt && "warn-word"],
    ["Highest lag", lags.length && overview.cluster_is_known ? size(Math.max(...lags)) : "unknown"],
    ["Last backup", backup?.ended ? `${duration(state.listing.now - backup.ended)} ago` : "unknown", backup?.problem, backup?.problem && "bad-word"],
  ]);
  card.append(head, createElement("p", headline(overview, probeOf), "headline"), shortList("findings", MAX_FINDINGS, findingItems(overview)), chips, facts);
  const item = createElement("li");
  item.append(card);
  return item;
}

function shortList(kind, limit, items) {
  const list = createElement("ul", null, kind);
  list.append(...items.slice(0, limit));
  if (items.length > limit) list.append(createElement("li", `and ${items.length - limit} more`));
  return list;
}

document.addEventListener("visibilitychange", poll);
setInterval(poll, POLL_INTERVAL);
poll();
