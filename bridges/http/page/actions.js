/* Action buttons. Each opens a dialog that describes the action before it is confirmed. */

function showButtons(overview) {
  if (isObserver()) return;
  const leader = leaderOf(overview);
  const ownName = overview.name;
  const change = leader ? "switchover" : "failover";
  buttons($("cluster-buttons"), overview, [
    [change, leader ? "Switchover…" : "Failover…", () => changeLeader(overview, change, leader?.name)],
    overview.cluster.pause
      ? ["pause", "Resume", () => confirmAction("Resume", "Automatic failover is enabled again.", () => patch(overview, { pause: null }))]
      : ["pause", "Pause…", () => confirmAction("Pause", "Until you resume, there is no automatic failover.", () => patch(overview, { pause: true }))],
  ]);
  if (!overview.own) return;
  // A primary can still be running although no leader is known.
  const role = leader?.name === ownName ? "leader" : overview.own.role === "primary" ? "primary" : null;
  buttons($("own-buttons"), overview, [
    ["restart", `Restart ${ownName}…`, () => confirmAction(`Restart ${ownName}`, `PostgreSQL on ${ownName} is restarted${role ? `. It is the ${role}: all clients lose their connections` : ""}.`, () => sendIfLeaderIsUnchanged(overview, "/restart", {}))],
    ...(leader && leader.name !== ownName
      ? [["reinitialize", `Reinitialize ${ownName}…`, () => confirmAction(`Reinitialize ${ownName}`, `The data directory of ${ownName} is deleted and cloned again.`, () => sendIfLeaderIsUnchanged(overview, "/reinitialize", {}))]]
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

/* Send a request for the member and cluster of `overview`. The page's address may lead to another one, which rejects it. */
function send(overview, method, path, body) {
  const recipient = { "Regnal-Cluster": encodeURIComponent(clusterName(overview)), "Regnal-Member": encodeURIComponent(overview.name) };
  return request(path, { method, body: JSON.stringify(body), headers: { "Content-Type": "application/json", ...recipient } });
}
const patch = (overview, body) => send(overview, "PATCH", "/config", body);

/* A dialog describes its action for the leader of `overview`, and can stay open during an election. */
async function sendIfLeaderIsUnchanged(overview, path, body) {
  const current = await fetchDocument("/overview").catch(() => null);
  if (!current) return new Response("Could not check the current leader. Nothing was changed.", { status: 503 });
  const leader = leaderOf(current)?.name;
  if (leader === leaderOf(overview)?.name) return send(overview, "POST", path, body);
  const change = leader ? `${leader} has become the leader` : "the leader is no longer known";
  return new Response(`since this dialog was opened, ${change}. Nothing was changed.`, { status: 409 });
}

let pendingAction = null; // the action that the dialog runs on confirmation
let dialogCount = 0; // identifies the dialog's content, so that a late response is not shown for another action

function confirmAction(title, text, handler, choices = []) {
  dialogCount += 1;
  setText($("action-title"), title);
  setText($("action-text"), text);
  setText($("action-result"), "");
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
  poll();
});

/* List the candidates, with the reason for each ineligible one, before asking for confirmation. */
async function changeLeader(overview, action, leader) {
  const title = action === "switchover" ? "Switch over" : "Fail over";
  confirmAction(title, "Checking which members can take over…", null);
  $("action-go").disabled = true;
  const dialog = dialogCount;
  const members = await fetchCandidates();
  if (!$("action").open || dialog !== dialogCount) return;
  if (!members) {
    if (state.authorized) return setText($("action-text"), "Could not find out which members can take over. Check that this browser is allowed to make changes.");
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
    const candidate = document.querySelector("input[name=candidate]:checked")?.value;
    return sendIfLeaderIsUnchanged(overview, `/${action}`, leader ? { leader, candidate } : { candidate });
  }, choices);
  $("action-go").disabled = !best;
  for (const label of choices) label.addEventListener("change", () => {
    if (!$("action-result").textContent) $("action-go").disabled = false;
  });
}

async function acknowledge(names) {
  const response = await send(state.overview, "POST", "/incidents", { acknowledge: names });
  if (response.status === 401) signIn(() => acknowledge(names));
  setText($("acknowledge-result"), response.status === 403 ? `Not acknowledged: ${await response.text()}. Use regnalctl ack on a member's host.` : "");
  poll();
}

/* Signing in. */

let afterSignIn = null;

function signIn(then = null) {
  afterSignIn = then;
  if (BASE) setText($("account-text"), "Use the account that regnalctl ui printed when it started.");
  setText($("account-result"), "");
  $("account").showModal();
}

$("sign-in").addEventListener("click", () => signIn());
$("account").addEventListener("keydown", (event) => {
  if (event.key === "Enter" && event.target.tagName === "INPUT") {
    event.preventDefault();
    $("account-go").click();
  }
});
$("account-go").addEventListener("click", async () => {
  const bytes = new TextEncoder().encode(`${$("username").value}:${$("password").value}`);
  state.credentials = `Basic ${btoa(String.fromCharCode(...bytes))}`;
  state.authorized = true;
  if ((await fetchCandidates()) === null && !state.authorized) {
    state.credentials = null;
    setText($("account-result"), "The user name or password is incorrect.");
    return;
  }
  $("password").value = "";
  $("account").close();
  showSignIn();
  if (mayReadProtected()) follow();
  if (afterSignIn) afterSignIn();
});

/* Poll only while the page is visible. */
async function tick() {
  if (document.hidden) return;
  await poll();
  if (Date.now() - state.probedAt > PROBE_INTERVAL) probe();
  if (!mayReadProtected()) return;
  follow();
  if (state.overview && !isObserver() && Date.now() - state.slotsAskedAt > SLOTS_INTERVAL) {
    state.slotsAskedAt = Date.now();
    fetchCandidates();
  }
}

document.addEventListener("visibilitychange", tick);
setInterval(tick, POLL_INTERVAL);
tick();
