/* The table of incidents. */

const BOUNDS = { at_most: "at most ", at_least: "at least " };

/* An observer and a Patroni cluster have only one list, so nothing is merged. */
const hasMergedIncidents = (overview) => overview?.cluster_incidents?.length > 0;
const incidentsOf = (overview) => (hasMergedIncidents(overview) ? overview.cluster_incidents : overview?.incidents ?? []);
const startOf = (incident) => incident.outage_began ?? incident.began;

function summarizeIncident({ title, text, what, member, leader }) {
  const isChange = ["reign_ended", "leader_changed"].includes(what) && leader && leader !== member;
  return (title ?? text) + (isChange ? ` from ${member} to ${leader}` : !title && member ? ` (${member})` : "");
}

function describeCause({ cause, root, is_sure: isSure }) {
  if (!cause) return "not diagnosed";
  // `is_sure` describes the root cause. An observer's list has neither.
  const isProbable = cause !== "unknown" && (!root || (isSure === false && cause === root));
  return `${isProbable ? "probable cause" : "cause"}: ${cause.replaceAll("_", " ")}`;
}

/* Each of these two functions returns the text of a cell, a note and a class. */
function describeOutage({ outage, outage_accuracy: accuracy, commit_wait: wait, cause, weight }) {
  if (typeof outage !== "number") return [cause && weight === "degraded" ? "none" : "unknown", null, "muted"];
  // A diagnosis of a release up to 0.4.0 has a separate upper bound for the wait of commits.
  if (wait && accuracy !== "at_least") return [`${BOUNDS.at_most}${(outage + wait).toFixed(2)} s`];
  const rounded = outage < 1 ? "about 1 s or less" : `about ${Math.round(outage)} s`;
  return [accuracy === "approximate" ? rounded : `${entry(BOUNDS, accuracy) ?? ""}${outage.toFixed(2)} s`];
}

function describeLoss({ loss, cause, what, member, leader }) {
  if (!loss) return [cause && leader === member && what !== "second_primary" ? "no failover" : "unknown", null, "muted"];
  const { wal_bytes: bytes, certainty, transactions, acknowledged } = loss;
  if (transactions === 0 || (bytes === 0 && certainty === "measured")) return ["none"];
  if (acknowledged === 0) return ["no acknowledged commit", "unless it waited for no standby"];
  if (transactions) return [`${transactions} transaction${transactions > 1 ? "s" : ""}`, acknowledged && `${acknowledged} acknowledged`, "bad-word"];
  return bytes ? [`${entry(BOUNDS, certainty) ?? ""}${size(bytes)} of WAL`, null, "bad-word"] : ["unknown", null, "muted"];
}

/* Return the URL of an incident's report, or null if no member can explain the incident.
   A member reads the journals of all that are in the DCS, so its page needs no access to another member. */
function reportAddress(incident) {
  const path = `/explain?${new URLSearchParams({ incident: incident.name, format: "html" })}`;
  const witness = state.overview.cluster.members.find((one) => incident.known_to?.includes(one.name));
  if (BASE) return witness ? (state.credentials ? ownAddress(path) : memberAddress(witness, path)) : null;
  const isOwn = incident.known_to?.includes(state.overview.name) ?? true;
  return isOwn || witness ? ownAddress(path) : null;
}

function acknowledgeButton(names) {
  return Object.assign(createElement("button", "Acknowledge"), { type: "button", title: `Acknowledge ${names.join(", ")}`, onclick: () => acknowledge(names) });
}

function incidentRow(incident, ownName) {
  const noted = (name, [content, note, kind]) => {
    const element = cell(name, null, kind);
    element.append(content, note ? createElement("small", note) : "");
    return element;
  };
  const href = reportAddress(incident);
  const summary = createElement(href ? "a" : "span", summarizeIncident(incident), incident.open ? "unread" : "");
  Object.assign(summary, { title: incident.sentence ?? incident.text }, href && { href, target: "_blank", rel: "noopener" });
  const status = cell("", incident.state, "muted");
  if (!BASE && incident.open_on?.includes(ownName)) status.append(acknowledgeButton(incident.names));
  const row = createElement("tr");
  row.append(
    noted("", [time(startOf(incident))]), noted("", [summary, describeCause(incident)]),
    noted("outage", describeOutage(incident)), noted("loss", describeLoss(incident)), status);
  return row;
}

function showIncidents(overview) {
  const rows = incidentsOf(overview).slice(0, OVERVIEW_INCIDENTS).map((one) => incidentRow(one, overview.name));
  $("incidents").hidden = rows.length === 0;
  setChildren($("incidents").tBodies[0], rows);
  setText($("incidents-note"), (!isObserver() && overview.incidents_unknown) || (rows.length ? "" : "No incidents are recorded."));
}
