/* Render the overview of one cluster. */

const DEFAULT_TAGS = { nofailover: false, failover_priority: 1, nosync: false, sync_priority: 1, clonefrom: false, noloadbalance: false, nostream: false };

function show(overview) {
  const stale = staleness(overview);
  const title = state.absence ?? (stale ? `${stale}: the state of the cluster is unknown` : headline(overview, recentProbe));
  const staleNote = createElement("li", `The data below is stale${BASE ? "" : "; open the page of another member"}.`, "critical");
  document.title = `${clusterTitle(overview)}: ${title}`;
  document.body.classList.toggle("stale", stale !== null);
  document.body.classList.toggle("no-dcs", !overview.store_answers);
  $("all-clusters").hidden = !BASE;
  setText($("scope"), clusterTitle(overview));
  for (const element of [$("self"), ...document.querySelectorAll(".self")]) setText(element, overview.name);
  const age = dcsAge(overview);
  for (const element of document.querySelectorAll(".dcs-age")) setText(element, age === null ? "age unknown" : `DCS contact ${duration(age)} ago`);
  $("verdict").className = stale ? "unknown" : overview.verdict.level;
  setText($("verdict").querySelector("h1"), title);
  setChildren($("verdict").querySelector("ul"), stale ? [staleNote] : findingItems(overview));
  showForecast(overview);
  showTopology(overview);
  showMembers(overview);
  showOwn(overview);
  showSlots(state.slots);
  showIncidents(overview);
  showButtons(overview);
}

const isUnresponsive = (member) => recentProbe(member.name)?.answered === false;
const dcsAge = (overview) => (typeof overview.store_age === "number" ? overview.store_age + secondsSince(state.at) : null);

/* Return why all data on the page is stale, or null if it is current. */
function staleness(overview) {
  if (state.absence) return state.absence;
  if (Date.now() - state.at > STALE_AFTER) return `${overview.name} does not respond`;
  if (overview.heartbeat_age > overview.ttl) return `The daemon of ${overview.name} is stalled`;
  return null;
}

function showMembers(overview) {
  const body = $("members").querySelector("tbody");
  const focused = document.activeElement?.dataset?.member;
  const members = [...overview.cluster.members, ...overview.lost_members].toSorted(byName);
  setChildren(body, members.map((one) => (overview.lost_members.includes(one) ? absentRow(one) : memberRow(one, overview))));
  if (focused) body.querySelector(`[data-member="${CSS.escape(focused)}"]`)?.focus();
}

function memberRow(member, overview) {
  const isStale = isUnresponsive(member) || staleness(overview) !== null;
  const row = createElement("tr", null, isStale ? "stale" : "");
  const name = rowHeader(member.name === overview.name || isObserver() || BASE ? member.name : memberLink(member));
  if (member.host) name.append(createElement("small", `${member.host}:${member.port}`));
  row.append(
    name,
    cell("", overview.cluster_is_known ? ROLES[member.role] ?? member.role : "unknown"),
    cell("", isStale && member.state !== "unknown" ? `${member.state} (stale)` : member.state, HEALTHY.includes(member.state) && !isStale ? "" : "bad-word"),
    cell("timeline", member.timeline ?? "", "number"),
    cell("lag", isLeader(member) ? "" : size((overview.cluster_is_known ? lagOf(member) : null) ?? "unknown"), "number"),
    reachabilityCell(member.name),
    cell("", notes(member, overview)),
  );
  return row;
}

function absentRow({ name }) {
  const row = createElement("tr", null, "absent");
  row.append(rowHeader(name), cell(), cell("", "absent", "bad-word"), cell(), cell(), cell(), cell("", "not registered in the DCS"));
  return row;
}

function rowHeader(content) {
  const header = createElement("th");
  header.scope = "row";
  header.append(content);
  return header;
}

function cell(name, text, kind) {
  const element = createElement("td", text, kind);
  if (name) element.dataset.name = name;
  return element;
}

/* Link to another member's page, because buttons act on the member that serves the page. */
function memberLink(member) {
  const address = memberAddress(member, "/ui");
  if (!address) return member.name;
  const link = createElement("a", member.name);
  link.href = address;
  link.rel = "noreferrer";
  link.dataset.member = member.name;
  return link;
}

/* Return the URL of a path on the member's REST API, or null if the member has no valid one. */
function memberAddress(member, path) {
  try {
    const address = new URL(path, member.api_url);
    return /^https?:$/.test(address.protocol) ? address.href : null;
  } catch (error) {
    return null;
  }
}

function reachabilityCell(name) {
  const result = state.probeResults.get(name);
  if (!result) return cell("reachable", "unknown", "muted");
  if (result.answered) return cell("reachable", `yes, ${secondsSince(result.at)} s ago`, recentProbe(name) ? "good-word" : "");
  const element = cell("reachable", result.error ? `no: ${result.error}` : "no", "bad-word");
  if (result.answeredAt) element.append(createElement("small", `last response ${secondsSince(result.answeredAt)} s ago`));
  return element;
}

function notes(member, overview) {
  const items = [];
  const planned = isLeader(member) && overview.cluster.scheduled_switchover;
  if (planned) items.push(`switches over ${describeSchedule(planned)}`);
  if (member.pending_restart) items.push("pending restart");
  if (member.scheduled_restart?.schedule) items.push(`restarts at ${formatTime(member.scheduled_restart.schedule)}`);
  for (const [name, value] of Object.entries(member.tags ?? {}).filter(isSetTag)) items.push(`${name}: ${typeof value === "string" ? value : JSON.stringify(value)}`);
  for (const [slot, reason] of Object.entries(member.slots_at_risk ?? {})) items.push(`slot ${slot}: ${reason}`);
  return items.join("; ");
}

const describeSchedule = ({ to, at }) => `${to ? `to ${to} ` : ""}at ${formatTime(at)}`;

/* A tag can also be written as a string, such as "False" or "1". */
const isSetTag = ([name, value]) => ![null, ""].includes(value) && !(Object.hasOwn(DEFAULT_TAGS, name) && String(value).toLowerCase() === String(DEFAULT_TAGS[name]));

function showOwn(overview) {
  const own = overview.own;
  $("own-section").hidden = !own;
  if (!own) return;
  const elapsed = secondsSince(state.at);
  const contact = dcsAge(overview) === null ? "" : `, last response ${dcsAge(overview)} s ago`;
  const lines = [
    ["PostgreSQL", [own.state, own.role, own.server_version && `version ${version(own.server_version)}`].filter(Boolean).join(", ")],
    ["DCS", (overview.store_answers ? "reachable" : "unreachable") + contact],
  ];
  if (isObserver()) {
    setText($("own-title"), `The host of ${overview.name}, as its observer sees it`);
  } else {
    lines.splice(1, 0,
      ["lease", overview.lease_left === null ? "not held" : `${Math.max(0, Math.round(overview.lease_left - elapsed))} s left`],
      ["last cycle", `${Math.round(overview.heartbeat_age + elapsed)} s ago`]);
  }
  // Other WAL senders serve a base backup, or a daemon's brief check under the name "Patroni".
  const streams = (own.replication ?? []).filter((one) => one.state === "streaming" || one.state === "catchup");
  if (streams.length) lines.push(["streams to", streams.map((one) => one.application_name).join(", ")]);
  pairs($("own"), lines);
}

const version = (number) => `${Math.floor(number / 10000)}.${number % 10000}`;

function showSlots(slots) {
  const names = Object.keys(slots?.lags ?? {}).sort();
  $("slots-section").hidden = names.length === 0;
  if (slots) setText($("slots-age"), `checked ${secondsSince(slots.at)} s ago`);
  pairs($("slots"), names.map((name) => [name, `${size(slots.lags[name])} behind`]));
}

function showEvent(event) {
  const name = event.type.split(".").slice(1, -1).join("."); // the type is regnal.NAME.vVERSION
  const line = createElement("li");
  $("events-section").hidden = false;
  line.append(time(event.time, { withDate: false }), createElement("span", name.replaceAll(/[._]/g, " ")), createElement("span", event.subject ?? ""));
  $("events").prepend(line);
  while ($("events").children.length > MAX_EVENTS) $("events").lastChild.remove();
  poll();
}
