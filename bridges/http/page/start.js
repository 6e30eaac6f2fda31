/* Start polling, and poll only while the page is visible. */

async function tick() {
  if (document.hidden) return;
  await poll();
  if (Date.now() - state.probedAt > PROBE_INTERVAL) probe();
  if (!mayReadProtected()) return;
  follow();
  if (state.credentials && Date.now() - state.passAskedAt > PASS_INTERVAL) renewReportPass();
  if (state.overview && !isObserver() && Date.now() - state.slotsAskedAt > SLOTS_INTERVAL) {
    state.slotsAskedAt = Date.now();
    fetchCandidates();
  }
}

document.addEventListener("visibilitychange", tick);
setInterval(tick, POLL_INTERVAL);
tick();
