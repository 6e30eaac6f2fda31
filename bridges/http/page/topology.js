/* The topology diagram. CSS places the members, and the connections are drawn between them. */

const MAX_NARROW_MEMBERS = 8; // with more members, the diagram takes the full width
const GUTTER = 11;            // pixels between a member and the line that leads to it
const CORNER = 7;             // radius in pixels of a line's corners

let connections = [];

function showTopology(overview) {
  const absent = overview.lost_members;
  const members = [...overview.cluster.members, ...absent].toSorted(byName);
  const links = new Map(members.map((one) => [one.name, absent.includes(one) ? {} : linkOf(one, overview)]));
  const leader = leaderOf(overview);
  const sites = [...new Set([...(leader ? [leader] : []), ...members].map((one) => one.site ?? ""))];
  const nodes = new Map(members.map((one) => [one.name, absent.includes(one) ? absentNode(one) : memberNode(one, links.get(one.name), leader)]));
  $("top").classList.toggle("large", members.length > MAX_NARROW_MEMBERS);
  $("sites").replaceChildren(...sites.map((site) =>
    siteBand(site || (sites.length > 1 ? "No site" : ""), members.filter((one) => (one.site ?? "") === site), links, nodes)));
  if (!members.length) $("sites").append(createElement("p", "No members are known.", "muted"));
  connections = members
    .map((one) => ({ ...links.get(one.name), from: nodes.get(links.get(one.name).upstream), to: nodes.get(one.name) }))
    .filter((one) => one.from && one.from !== one.to);
  drawConnections();
}

/* Return the member's upstream and the kind of connection. Only a sender's report confirms one. */
function linkOf(member, overview) {
  if (isLeader(member)) return isLeaderConfirmed(member, overview) ? {} : { kind: "unconfirmed" };
  const probed = recentProbe(member.name);
  // The member's key can be newer than the probe.
  if (probed?.upstream && member.state === "streaming") return { upstream: probed.upstream, kind: ["sync", "quorum"].includes(probed.sync_state) ? "sync" : "async", mode: probed.sync_state };
  return { upstream: entry(overview.upstreams, member.name), kind: member.state === "streaming" || isUnresponsive(member) ? "unconfirmed" : "broken" };
}

/* The key of a failed leader remains until it expires, so the key alone does not show that it is running. */
function isLeaderConfirmed(leader, overview) {
  const hasStream = overview.cluster.members.some((one) => one !== leader && one.state === "streaming" && !isUnresponsive(one));
  return recentProbe(leader.name)?.answered || (overview.store_answers && (leader.name === overview.name || hasStream));
}

function memberNode(member, link, leader) {
  const isSilent = isUnresponsive(member);
  const isHealthy = !isSilent && (isLeader(member) ? HEALTHY.includes(member.state) : isReplicating(member));
  const node = createElement("div", null, `node ${isLeader(member) ? "leader " : ""}${link.kind ?? ""}${isHealthy ? "" : " unhealthy"}`);
  const name = createElement("b", member.name);
  name.title = member.name;
  const lag = isSilent || !HEALTHY.includes(member.state) ? undefined : lagOf(member);
  const figure = isLeader(member) ? `timeline ${member.timeline ?? "unknown"}` : lag === undefined ? "lag unknown" : `lag ${size(lag)}`;
  const mode = { sync: "synchronous", quorum: "quorum", potential: "potentially synchronous" }[link.mode] ?? "asynchronous";
  const source = link.upstream && link.upstream !== leader?.name ? ` from ${link.upstream}` : "";
  let status = member.state === "running" ? "not streaming" : member.state;
  if (isSilent) status = "does not respond";
  else if (isLeader(member)) status = [ROLES[member.role], isHealthy ? link.kind : member.state].filter(Boolean).join(", ");
  else if (link.mode) status = mode + source;
  else if (link.kind === "unconfirmed") status = `unconfirmed${source}`;
  const detail = createElement("span", status, "status");
  detail.title = status;
  node.append(name, detail, createElement("span", figure, "figure"));
  return node;
}

function absentNode({ name }) {
  const node = createElement("div", null, "node unhealthy absent");
  node.append(Object.assign(createElement("b", name), { title: name }), createElement("span", "absent", "status"));
  return node;
}

/* Lay out one site. A member that streams from a replica at the same site is nested under it. */
function siteBand(title, members, links, nodes) {
  const band = createElement("div", null, title ? "site named" : "site");
  if (title) band.append(createElement("h3", title));
  const leader = members.find(isLeader);
  if (leader) band.append(nodes.get(leader.name));
  const rank = (one) => (links.get(one.name).kind === "sync" ? 0 : 1);
  const replicas = members.filter((one) => one !== leader).sort((one, other) => rank(one) - rank(other) || byName(one, other));
  const placed = new Set();
  const branch = (member, depth) => {
    placed.add(member);
    const item = createElement("li", null, depth > 0 && depth < 4 ? "nested" : "");
    const list = createElement("ul");
    for (const one of replicas) if (!placed.has(one) && links.get(one.name).upstream === member.name) list.append(branch(one, depth + 1));
    item.append(nodes.get(member.name), ...(list.children.length ? [list] : []));
    return item;
  };
  const list = createElement("ul", null, "replicas");
  const isRoot = (member) => !replicas.some((one) => one.name === links.get(member.name).upstream);
  // Members that name each other in a cycle have no root, and come last.
  for (const one of [...replicas.filter(isRoot), ...replicas]) if (!placed.has(one)) list.append(branch(one, 0));
  band.append(list);
  return band;
}

function drawConnections() {
  const origin = $("diagram").getBoundingClientRect();
  const box = (element) => {
    const { left, top, width, height } = element.getBoundingClientRect();
    const [x, y] = [Math.round(left - origin.left), Math.round(top - origin.top)];
    return { left: x, top: y, right: x + Math.round(width), bottom: y + Math.round(height), middle: y + Math.round(height / 2) };
  };
  const order = ["broken", "unconfirmed", "async", "sync"];
  const sorted = connections.toSorted((one, other) => order.indexOf(one.kind) - order.indexOf(other.kind));
  $("connections").replaceChildren(...sorted.map((one) => {
    const to = box(one.to);
    return createSvg("g", { class: `link ${one.kind}` },
      createSvg("path", { d: roundedPath(route(one, box)) }),
      createSvg("polygon", { points: `${to.left},${to.middle} ${to.left - 6},${to.middle - 4} ${to.left - 6},${to.middle + 4}` }));
  }));
}

/* Return the corners of a line that runs only through the gaps between members. */
function route(connection, box) {
  const [from, to] = [box(connection.from), box(connection.to)];
  const end = [to.left - 5, to.middle];
  if (connection.from.nextElementSibling === connection.to.parentElement.parentElement && !connection.from.matches(".leader")) {
    const x = Math.min(from.left + 9, to.left - GUTTER);
    return [[x, from.bottom], [x, to.middle], end];
  }
  const edge = box(connection.to.closest(".replicas")).left;
  let trunk = Math.min(edge - 2 * GUTTER, from.right < edge ? Math.round((from.right + edge) / 2) : edge);
  let start = [[from.right, from.middle], [trunk, from.middle]];
  if (!connection.from.matches(".leader")) {
    trunk = edge - GUTTER - 3;
    start = [[from.left + 9, from.bottom], [from.left + 9, from.bottom + 4], [trunk, from.bottom + 4]];
  } else if (from.right > trunk) {
    start = [[trunk, from.bottom]];
  }
  if (to.left <= edge) return [...start, [trunk, to.middle], end];
  const [x, y] = [to.left - GUTTER - 3, to.top - 7];
  return [...start, [trunk, y], [x, y], [x, to.middle], end];
}

function roundedPath(points) {
  const toward = ([x, y], [otherX, otherY]) => {
    const length = Math.hypot(otherX - x, otherY - y);
    const share = length ? Math.min(CORNER / length, 0.5) : 0;
    return [x + (otherX - x) * share, y + (otherY - y) * share];
  };
  const corners = points.slice(1, -1).map((one, index) => `L${toward(one, points[index])} Q${one} ${toward(one, points[index + 2])}`);
  return `M${points[0]} ${corners.join(" ")} L${points.at(-1)}`;
}

new ResizeObserver(drawConnections).observe($("diagram"));
