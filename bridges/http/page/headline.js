/* Present the server's verdict on a cluster. `probeOf` returns a member's recent probe result, if any. */

const ROLES = {
  leader: "Leader", standby_leader: "Standby leader", replica: "Replica",
  sync_standby: "Sync standby", quorum_standby: "Quorum standby",
};
const LEVELS = { down: "Down", at_risk: "At risk", safe: "Safe" }; // the worst comes first
const HEALTHY = ["running", "streaming", "in archive recovery"];

const isLeader = (member) => member.role === "leader" || member.role === "standby_leader";
const leaderOf = (overview) => overview.cluster.members.find(isLeader);
/* The groups of a Citus cluster share one scope. `clusterName` identifies a group, and `clusterTitle` describes it. */
const groupOf = (overview) => overview.cluster.group ?? null;
const clusterName = (overview) => (groupOf(overview) === null ? overview.scope : `${overview.scope}/${groupOf(overview)}`);
const clusterTitle = (overview) =>
  groupOf(overview) === null ? overview.scope : `${overview.scope}, group ${groupOf(overview)} (${groupOf(overview) ? "worker" : "coordinator"})`;
const lagOf = (member) => [member.replay_lag, member.lag].find((one) => typeof one === "number");
const isReplicating = (member) => member.state === "streaming" || member.state === "in archive recovery";

const describeDelay = (failover) => `${failover.is_early ? "about" : "up to about"} ${duration(failover.within)}`;

const headline = (overview, probeOf) => `${LEVELS[overview.verdict.level]}: ${describeMembers(overview, probeOf)}`;

function describeMembers(overview, probeOf) {
  const leader = leaderOf(overview);
  const lacksDcs = overview.verdict.findings.some((one) => one.code === "DCS_UNREACHABLE");
  if (overview.writes === "accepted" && (lacksDcs || !leader)) return "the primary still accepts writes, but there is no failover without the DCS";
  if (!overview.cluster_is_known) return "the leader is unknown";
  if (!leader) return "no leader";
  if (overview.verdict.level === "down") return `${leader.name} accepts no writes`;
  // Without the DCS, the absent members are not known either.
  if (lacksDcs) return `${leader.name} was the last known leader`;
  const others = overview.cluster.members.filter((one) => one !== leader);
  const streaming = others.filter((one) => one.state === "streaming" && probeOf(one.name)?.answered !== false);
  // The key of a failed standby remains until it expires, so its state counts only after a probe.
  const verb = streaming.every((one) => probeOf(one.name)) ? "stream" : "last reported streaming";
  const count = others.length + overview.lost_members.length;
  const streams = count ? `${streaming.length} of ${count} standbys ${verb}` : "no standby is registered";
  return `${leader.name} is the ${ROLES[leader.role].toLowerCase()}; ${streams}`;
}

/* Return a list item for each finding, after the error that `regnalctl ui` got from reading the cluster. */
function findingItems({ error, verdict }) {
  const items = verdict.findings.map(({ severity, text, remedy }) => {
    const item = createElement("li", text, severity);
    item.append(createElement("small", remedy));
    return item;
  });
  return error ? [createElement("li", error, "warning"), ...items] : items;
}
