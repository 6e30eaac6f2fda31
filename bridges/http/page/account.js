/* Signing in. The page uses a password only after the server has accepted it. */

let pendingSignIn = null; // the open dialog's sign-in, with what to do after it

function showSignIn() {
  $("sign-in").hidden = state.credentials !== null && state.authorized;
}

function signIn(then = null) {
  pendingSignIn = { then };
  if (BASE) setText($("account-text"), "Use the account that regnalctl ui printed when it started.");
  setText($("account-result"), "");
  $("account-go").disabled = false;
  $("account").showModal();
}

function describeFailedSignIn(reply) {
  if (!reply) return "Could not check the password, because the server does not respond. Try again.";
  return reply.status === 401 ? "The user name or password is incorrect." : `Could not sign in: ${reply.text}`;
}

/* A link carries no password, so the response sets a cookie with which the browser opens reports. */
function renewReportPass() {
  state.passAskedAt = Date.now();
  fetchReply("/access");
}

$("sign-in").addEventListener("click", () => signIn());
$("account").addEventListener("keydown", (event) => {
  if (event.key === "Enter" && event.target.tagName === "INPUT") {
    event.preventDefault();
    $("account-go").click();
  }
});
$("account-go").addEventListener("click", async () => {
  const attempt = pendingSignIn;
  const bytes = new TextEncoder().encode(`${$("username").value}:${$("password").value}`);
  const credentials = `Basic ${btoa(String.fromCharCode(...bytes))}`;
  $("account-go").disabled = true;
  setText($("account-result"), "Checking…");
  const reply = await fetchReply("/access", { headers: { Authorization: credentials } });
  if (!$("account").open || attempt !== pendingSignIn) return;
  $("account-go").disabled = false;
  if (reply?.status !== 200) return setText($("account-result"), describeFailedSignIn(reply));
  Object.assign(state, { credentials, authorized: true, passAskedAt: Date.now(), slotsAskedAt: 0 });
  $("password").value = "";
  $("account").close();
  showSignIn();
  tick();
  attempt.then?.();
});
