/* Action buttons. Each opens a dialog that describes the action before it is confirmed. */

const scheduleOf = (overview) => overview.cluster.scheduled_switchover;

function showButtons(overview) {
  if (isObserver()) return;
  const leader = leaderOf(overview);
  const ownName = overview.name;
  const change = leader ? "switchover" : "failover";
  const schedule = scheduleOf(overview);
  setText($("schedule"), schedule ? `Scheduled: a switchover ${describeSchedule(schedule)}.` : "");
  buttons($("cluster-buttons"), overview, [
    [change, leader ? "Switchover…" : "Failover…", () => changeLeader(overview, change, leader?.name)],
    ...(schedule ? [["cancel_switchover", "Cancel scheduled switchover…", () => cancelSchedule(overview)]] : []),
    overview.cluster.pause
      ? ["pause", "Resume", () => confirmAction("Resume", "Automatic failover is enabled again.", () => patch(overview, { pause: null }))]
      : ["pause", "Pause…", () => confirmAction("Pause", "Until you resume, there is no automatic failover.", () => patch(overview, { pause: true }))],
  ]);
  if (!overview.own) return;
  // A primary can still be running although no leader is known.
  const role = leader?.name === ownName ? "leader" : overview.own.role === "primary" ? "primary" : null;
  buttons($("own-buttons"), overview, [
    ["restart", `Restart ${ownName}…`, () => confirmAction(`Restart ${ownName}`, `PostgreSQL on ${ownName} is restarted${role ? `. It is the ${role}: all clients lose their connections` : ""}.`, () => sendIfUnchanged(overview, "POST", "/restart", {}))],
    ...(leader && leader.name !== ownName
      ? [["reinitialize", `Reinitialize ${ownName}…`, () => confirmAction(`Reinitialize ${ownName}`, `The data directory of ${ownName} is deleted and cloned again.`, () => sendIfUnchanged(overview, "POST", "/reinitialize", {}))]]
      : []),
  ]);
}

/* Show the buttons. One whose action cannot succeed is disabled, with the reason below it. */
function buttons(element, overview, actions) {
  const key = actions.map(([, text]) => text).join("|");
  if (element.dataset.key !== key) {
    element.dataset.key = key;
    element.replaceChildren(...actions.map(([, text]) => Object.assign(createElement("button", text), { type: "button" })));
  }
  const note = $(`${element.id}-reason`);
  const reasons = actions.map(([action]) => (staleness(overview) ? "the data is stale" : overview.blocked_actions?.[action]));
  actions.forEach(([, , handler], index) => {
    Object.assign(element.children[index], { onclick: handler, disabled: Boolean(reasons[index]), title: reasons[index] ?? "" });
  });
  const distinct = [...new Set(reasons.filter(Boolean))];
  setText(note, distinct.length ? `Disabled because ${distinct.join(", and ")}.` : "");
}

/* Return the options of a request for the member and cluster of `overview`. The page's address may lead to another one, which rejects it. */
function addressed(overview, method, body) {
  const recipient = { "Regnal-Cluster": encodeURIComponent(clusterName(overview)), "Regnal-Member": encodeURIComponent(overview.name) };
  return { method, body: JSON.stringify(body), headers: { "Content-Type": "application/json", ...recipient } };
}
const patch = (overview, body) => request("/config", { ...addressed(overview, "PATCH", body), signal: AbortSignal.timeout(REPLY_TIMEOUT) });

/* A dialog describes its action for the state in `overview`, and can stay open while that changes. */
async function sendIfUnchanged(overview, method, path, body) {
  const current = await fetchDocument("/overview").catch(() => null);
  if (!current) return new Response("Could not check the current leader. Nothing was changed.", { status: 503 });
  const replacesSchedule = ["/switchover", "/failover"].includes(path);
  const change = describeLeaderChange(overview, current) ?? (replacesSchedule ? describeScheduleChange(overview, current) : null);
  if (!change) return request(path, addressed(overview, method, body));
  return new Response(`since this dialog was opened, ${change}. Nothing was changed.`, { status: 409 });
}

function describeLeaderChange(before, current) {
  const leader = leaderOf(current)?.name;
  if (leader === leaderOf(before)?.name) return null;
  return leader ? `${leader} has become the leader` : "the leader is no longer known";
}

function describeScheduleChange(before, current) {
  const schedule = scheduleOf(current);
  if (JSON.stringify(schedule) === JSON.stringify(scheduleOf(before))) return null;
  return schedule ? `a switchover ${describeSchedule(schedule)} has been scheduled` : "the scheduled switchover has been removed";
}

let pendingAction = null; // the action that the dialog runs on confirmation
let dialogCount = 0; // identifies the dialog's content, so that a late response is not shown for another action

function confirmAction(title, text, handler, choices = []) {
  dialogCount += 1;
  setText($("action-title"), title);
  setText($("action-text"), text);
  setText($("action-result"), "");
  $("action-notice").hidden = true;
  $("action-choices").hidden = choices.length === 0;
  setChildren($("action-choices"), [$("action-choices").firstElementChild, ...choices]);
  $("action-go").textContent = title;
  $("action-go").disabled = false;
  $("action-go").hidden = false;
  $("action-cancel").textContent = "Cancel";
  pendingAction = handler;
  if (!$("action").open) $("action").showModal();
}

$("action-go").addEventListener("click", async () => {
  if (!pendingAction) return;
  $("action-go").disabled = true;
  $("action-cancel").textContent = "Close"; // a request that was sent cannot be canceled
  setText($("action-result"), "In progress…");
  const dialog = dialogCount;
  let response, text;
  try {
    response = await pendingAction();
    text = response.headers.get("Content-Type")?.startsWith("application/json") ? "" : await response.text();
  } catch (error) {
    if (dialog === dialogCount) setText($("action-result"), "No response: the action may or may not have been performed. Check the members.");
    return;
  }
  if (dialog !== dialogCount) return;
  if (response.status === 401) {
    $("action-go").disabled = false;
    $("action-cancel").textContent = "Cancel";
    setText($("action-result"), "");
    signIn();
    return;
  }
  setText($("action-result"), response.ok ? text || "Done." : response.status >= 500 ? text || `Status ${response.status}` : `Refused: ${text}`);
  $("action-go").hidden = true;
  $("action-notice").hidden = true;
  poll();
});

/* List the candidates, with the reason for each ineligible one, before asking for confirmation. */
async function changeLeader(overview, action, leader) {
  const title = action === "switchover" ? "Switch over" : "Fail over";
  confirmAction(title, "Checking which members can take over…", null);
  $("action-go").disabled = true;
  const dialog = dialogCount;
  const { members, failure } = await fetchCandidates();
  if (!$("action").open || dialog !== dialogCount) return;
  if (!members) {
    if (state.authorized) return setText($("action-text"), `Could not find out which members can take over: ${failure}`);
    $("action").close();
    signIn(() => changeLeader(overview, action, leader));
    return;
  }
  const others = members.filter((one) => !one.leads);
  const eligible = others.filter((one) => one.may_lead);
  // The members are in name order, and an eligible one can lack commits that the best one has.
  const best = eligible.find((one) => one.code === "BEST");
  const choices = others.map((one) => {
    const label = createElement("label");
    const input = createElement("input");
    Object.assign(input, { type: "radio", name: "candidate", value: one.name, checked: one === best, disabled: !one.may_lead && action === "switchover" });
    label.append(input, createElement("span", one.name), createElement("small", one.may_lead ? `eligible; ${one === best ? "ranks first" : one.why}` : one.why));
    return label;
  });
  const text = leader
    ? `${leader} is demoted, and its clients lose their connections.`
    : "There is no leader. Transactions that the new leader has not received are lost.";
  confirmAction(title, eligible.length || action === "failover" ? text : "No eligible member was found:", () => {
    const candidate = chosenCandidate();
    return sendIfUnchanged(overview, "POST", `/${action}`, leader ? { leader, candidate } : { candidate });
  }, choices);
  showScheduleNotice(overview);
  const showChoice = () => {
    if ($("action-result").textContent) return;
    $("action-go").disabled = !chosenCandidate();
    setText($("action-go"), chosenCandidate() ? `${title} to ${chosenCandidate()}` : title);
  };
  showChoice();
  for (const label of choices) label.addEventListener("change", showChoice);
}

const chosenCandidate = () => document.querySelector("input[name=candidate]:checked")?.value;

/* The DCS stores one request for a change of the leader, so a new one replaces the scheduled one. */
function showScheduleNotice(overview) {
  const schedule = scheduleOf(overview);
  if (!schedule) return;
  const [text, button] = $("action-notice").children;
  setText(text, `A switchover ${describeSchedule(schedule)} is scheduled. Changing the leader now cancels it.`);
  button.onclick = () => cancelSchedule(overview);
  $("action-notice").hidden = false;
}

/* Enter would submit the form with its first button, which closes the dialog. It selects the candidate and moves on to the confirmation. */
$("action").addEventListener("keydown", (event) => {
  if (event.key !== "Enter") return;
  const isCandidate = event.target.name === "candidate";
  if (isCandidate || event.repeat) event.preventDefault(); // a key that is held down must not also confirm
  if (!isCandidate) return;
  event.target.click();
  $("action-go").focus();
});

function cancelSchedule(overview) {
  const text = `The switchover ${describeSchedule(scheduleOf(overview))} does not take place.`;
  confirmAction("Cancel scheduled switchover", text, () => sendIfUnchanged(overview, "DELETE", "/switchover", {}));
  $("action-cancel").textContent = "Close";
}

async function acknowledge(names) {
  showAcknowledgment("Acknowledging…");
  const reply = await fetchReply("/incidents", addressed(state.overview, "POST", { acknowledge: names }));
  if ([200, 401].includes(reply?.status)) showAcknowledgment("");
  else showAcknowledgment(describeFailedAcknowledgment(reply), { isError: true });
  if (reply?.status === 401) signIn(() => acknowledge(names));
  poll();
}

function showAcknowledgment(text, { isError = false } = {}) {
  setText($("acknowledge-result"), text);
  $("acknowledge-result").classList.toggle("bad-word", isError);
}

function describeFailedAcknowledgment(reply) {
  const doubt = "The incident may or may not have been acknowledged";
  if (!reply) return `No response from ${state.overview.name}. ${doubt}.`;
  if (reply.status >= 500) return `${doubt}: ${reply.text}`;
  if (reply.status === 404) return `Not acknowledged: ${state.overview.name} does not know the incident.`;
  return `Not acknowledged: ${reply.text}${reply.status === 403 ? ". Use regnalctl ack on a member's host." : ""}`;
}
