/* Present the server's failover forecast and the age of the last backup. */

const MAX_NAMED = 4; // members or reasons that are listed before "and N more"

function showForecast(overview) {
  const forecast = recentForecast();
  const isCurrent = forecast && forecast.leader === (leaderOf(overview)?.name ?? forecast.leader);
  const failover = isCurrent && leaderOf(overview) ? forecast.failover : null;
  const unknown = (isCurrent && forecast.unknown) || "the members have not been queried recently";
  const outcome = $("outcome");
  outcome.className = !failover ? "muted" : !failover.successor ? "bad-word" : failover.doubt ? "warn-word" : "";
  setText(outcome, !failover ? "Unknown" : !failover.successor ? "No takeover is expected"
    : failover.doubt ? `A takeover by ${failover.successor} is in doubt` : `Expected successor: ${failover.successor}`);
  setText($("outcome-note"), !failover ? `No forecast, because ${unknown}.`
    : failover.blocker ? `Reason: ${failover.blocker}.`
      : failover.doubt ? `Reason: ${failover.doubt}.`
      : failover.alternatives.length ? `It now ranks ahead of ${abbreviate(failover.alternatives).join(", ")}.` : "No other member was found to be eligible.");
  pairs($("consequences"), failover?.successor ? [
    ["Downtime", `${describeDelay(failover)}, plus the election, ${describeReplay(failover)} and promotion`, failover.timing],
    ["Data loss", ...describeExpectedLoss(failover)],
  ] : []);
  setChildren($("obstacles"), abbreviate(failover?.ineligible ?? []).map((text) => createElement("li", text)));
  $("assumption").hidden = !failover?.successor || failover.knows_dcs;
  setText($("crash"), failover?.successor ? failover.crash : "");
  setText($("forecast-age"), isCurrent ? `checked ${secondsSince(forecast.at)} s ago` : "");
  showSiteLosses(isCurrent && leaderOf(overview) ? forecast : {});
  showBackup(isCurrent ? forecast.backup : { unknown });
}

const abbreviate = (items) => (items.length > MAX_NAMED + 1 ? [...items.slice(0, MAX_NAMED), `and ${items.length - MAX_NAMED} more`] : items);

const describeReplay = ({ replay_backlog: backlog }) => (backlog ? `WAL replay (${size(backlog)})` : "WAL replay");

function describeExpectedLoss({ loss, missing_wal: missing, successor }) {
  if (loss === "none") return ["none expected", "This covers only commits that waited for a synchronous standby.", "good-word"];
  if (loss === "upstream") return ["none here", "A standby cluster accepts no writes."];
  const note = missing ? `${successor} was ${size(missing)} behind.` : "Commits are not certain to have reached a standby.";
  return ["possible", note, "warn-word"];
}

function showSiteLosses({ sites = [] }) {
  $("site-forecast").hidden = !sites.length;
  pairs($("site-losses"), sites.map((one) => [one.site, one.outcome, "", one.is_harmful ? "warn-word" : ""]));
}

function showBackup({ ended, problem, unknown }) {
  $("backup-age").className = problem ? "bad-word" : ended ? "" : "muted";
  setText($("backup-age"), ended ? `${duration(serverTime() - ended)} ago` : "Unknown");
  const note = problem ? `Problem: ${problem}` : unknown ? `Not known, because ${unknown}`
    : `The leader checks hourly, so a ${ended ? "newer " : ""}backup may exist`;
  setText($("backup-note"), sentence(note));
  $("backup-age").title = ended ? `It ended at ${formatTime(ended * 1000)}.` : "";
}
