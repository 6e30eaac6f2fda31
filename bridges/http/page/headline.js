/* Summarize a cluster in one sentence. `probeOf` returns a member's recent probe result, if any. */

const ROLES = {
  leader: "Leader", standby_leader: "Standby leader", replica: "Replica",
  sync_standby: "Sync standby", quorum_standby: "Quorum standby",
};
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

/* The loss of a standby opens no incident, so the browser stores its acknowledgment. */
const browserStorage = (() => {
  try {
    return localStorage ?? {};
  } catch (error) {
    return {}; // the browser's settings forbid storage
  }
})();
const lossKey = (overview, member) => `lost ${clusterName(overview)} ${member.name}`;
const lostMembers = (overview) => (overview.lost_members ?? []).filter((one) =>
  browserStorage[lossKey(overview, one)] !== one.since && !overview.cluster.members.some(({ name }) => name === one.name));

const describeDelay = (failover) => `${failover.is_early ? "about" : "up to about"} ${duration(failover.within)}`;

/* The key of a failed leader remains until it expires, so the key alone does not show that writes are possible. */
function isLeaderConfirmed(overview, probeOf) {
  const leader = leaderOf(overview);
  const others = overview.cluster.members.filter((one) => one !== leader);
  const hasStream = others.some((one) => one.state === "streaming" && probeOf(one.name)?.answered !== false);
  return overview.store_answers && (leader.name === overview.name || hasStream || (!others.length && probeOf(leader.name)));
}

function headline(overview, probeOf) {
  const members = overview.cluster.members;
  const leader = leaderOf(overview);
  const isSilent = (member) => probeOf(member.name)?.answered === false;
  const others = members.filter((one) => one !== leader);
  const replicating = others.filter((one) => !isSilent(one) && isReplicating(one));
  const streaming = replicating.filter((one) => one.state === "streaming");
  const warnings = clusterWarnings(overview);
  const bad = (title) => ({ title, level: "bad", warnings });
  if (!overview.cluster_is_known) return bad("The leader is unknown");
  if (!leader && overview.cluster.pause) return bad("No leader, and the cluster is paused");
  if (!leader) return bad("No leader");
  if (isSilent(leader)) return bad(`${leader.name} is the leader, but does not respond`);
  if (!HEALTHY.includes(leader.state)) return bad(`${leader.name} is the leader, but its PostgreSQL is: ${leader.state}`);
  if (leader.role === "standby_leader" && !isReplicating(leader)) return bad(`${leader.name} is the standby leader, but reports no replication from its source`);
  if (overview.writes === "refused" && leader.role === "leader") return bad(`${leader.name} is the leader, but does not report a writable primary`);
  if (overview.writes === "unknown" && overview.store_answers && entry(overview.problems, leader.name)) return bad(`${leader.name} is the leader, but writes may fail`);
  const writes = !isLeaderConfirmed(overview, probeOf) ? "holds the leader key" : leader.role === "leader" ? "is the primary" : "is the standby leader";
  // The key of a failed standby also remains, so its state counts only after a probe.
  const isProbed = replicating.every((one) => probeOf(one.name));
  const streams = others.length ? `${streaming.length} of ${others.length} standbys ${isProbed ? "stream" : "last reported streaming"}` : "no standby is registered";
  const level = others.length > 0 && replicating.length === 0 ? "bad" : warnings.length || replicating.length < others.length ? "warn" : isProbed ? "good" : "unknown";
  return { title: `${leader.name} ${writes}; ${streams}`, level, warnings };
}

function clusterWarnings(overview) {
  const warnings = [];
  if (overview.error) warnings.push(overview.error);
  else if (!overview.store_answers) warnings.push(`${overview.name} cannot reach the DCS.`);
  if (overview.cluster.pause) warnings.push("The cluster is paused: automatic failover is disabled.");
  // A problem of the leader can be the cause of the others.
  const rank = ([name]) => (name === leaderOf(overview)?.name ? 0 : 1);
  for (const [name, problem] of Object.entries(overview.problems ?? {}).toSorted((one, other) => rank(one) - rank(other))) warnings.push(sentence(`${name}: ${problem}`));
  for (const { name, incident } of lostMembers(overview)) warnings.push(`${name} ${incident ? "has an unacknowledged incident, and " : ""}is no longer registered in the DCS.`);
  for (const problem of leaderOf(overview)?.citus_problems ?? []) warnings.push(sentence(`Citus: ${problem}`));
  const pending = overview.cluster.members.filter((one) => one.pending_restart).map((one) => one.name);
  if (pending.length) warnings.push(`${pending.join(", ")} ${pending.length > 1 ? "need" : "needs"} a restart to apply changed settings.`);
  const planned = overview.cluster.scheduled_switchover;
  if (planned) warnings.push(`A switchover is planned for ${formatTime(planned.at)}${planned.to ? ` to ${planned.to}` : ""}.`);
  return warnings;
}
