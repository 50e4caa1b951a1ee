// Fills status.html from status.json. Whatever the node says is inserted as text, never as markup.
"use strict";

const EVERY_MS = 2000;
const NONE = "–";
/** A member's clock offset is shown from this many milliseconds on. */
const OFFSET_SHOWN_MS = 100;
/** How many other nodes are suggested when this one does not answer. */
const SUGGESTED_MAX = 3;
/** The time spans that a chart can have, in minutes. It takes the shortest that fits its samples. */
const SPANS = [1, 2, 4, 10];
const MEMBER_COLUMNS = ["member", "lag", "memory", "version", "req/s", "p99", "clients"];

/** The last status that the node gave, and when it arrived. */
let latest, receivedAt;
/** Where the pointer is on a chart, from 0 at the left edge to 1 at the right; `null` if it is elsewhere. */
let pointer = null;

// Elements

function element(name, children = [], attributes = {}) {
  const isSvg = name === "svg" || name === "path";
  const made = isSvg ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.append(...[children].flat(Infinity).filter(Boolean));
  return made;
}

/** Changes only what differs, so that the rest keeps its focus and selection, and is not read aloud again. */
function patch(place, children) {
  children.forEach((child, at) => {
    const old = place.childNodes[at];
    if (!old) return place.append(child);
    if (old.isEqualNode(child)) return;
    if (old.nodeName !== child.nodeName || !child.attributes) return old.replaceWith(child);
    for (const name of old.getAttributeNames()) if (!child.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of child.attributes) old.setAttribute(name, value);
    patch(old, [...child.childNodes]);
  });
  while (place.childNodes.length > children.length) place.lastChild.remove();
}

const fill = (id, children) => patch(document.getElementById(id), [...element("div", children).childNodes]);
const small = (text, attributes) => element("small", text, attributes);
const row = (cells, tone = "") => element("tr", cells.map((cell) => element("td", cell)), { class: tone });
const head = (names) => element("thead", element("tr", names.map((name) => element("th", name, { scope: "col" }))));
const card = (name, value, note, tone = "") =>
  element("div", [small(name), element("b", value), small(note)], { class: tone });
const listed = (items) => items.flatMap((item, at) => (at ? [", ", item] : [item]));
const joined = (parts) => parts.filter(Boolean).join(" · ");

/** A node's name, as a link to its page unless this is that page. */
function link(status, name) {
  const page = status.nodes.find((node) => node.name === name)?.page;
  return name !== status.node && /^https?:\/\//.test(page) ? element("a", name, { href: page }) : name;
}

// Numbers

function scaled(value, units) {
  if (value == null) return NONE;
  const [unit, size] = units.findLast(([, size]) => Math.abs(value) >= size) ?? units[0];
  const maximumFractionDigits = Math.abs(value / size) < 10 ? 1 : 0;
  return `${(value / size).toLocaleString("en", { maximumFractionDigits })}\u00a0${unit}`;
}

const count = (value) => (value == null ? NONE : Math.round(value).toLocaleString("en"));
const counted = (value, one, many = `${one}s`) => `${count(value)}\u00a0${value === 1 ? one : many}`;
const compact = (value) => value.toLocaleString("en", { notation: "compact" });
const bytes = (value) => scaled(value, ["B", "KiB", "MiB", "GiB", "TiB"].map((unit, at) => [unit, 1024 ** at]));
const time = (ms) => scaled(ms, [["ms", 1], ["s", 1e3], ["min", 6e4], ["h", 36e5], ["days", 864e5]]);
const took = (us) => scaled(us, [["µs", 1], ["ms", 1e3], ["s", 1e6]]);
const ago = (ms) => (ms < 1000 ? "now" : `${time(Math.round(ms / 1000) * 1000)} ago`);
const moment = (ms) => new Date(ms).toLocaleString("en", {
  month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23",
  timeZoneName: "short",
});
const words = (name) => name.replaceAll("_", " ");

// Problems

const notice = (tone, title, where, lines) => element("div",
  [element("b", title), " ", small(where), lines.map((line) => element("p", line))], { class: tone });

function problemNotices(status) {
  return status.cluster_problems.map(({ name, critical, text, nodes }) => {
    const where = ["reported by ", listed(nodes.map((node) => link(status, node)))];
    return notice(critical ? "critical" : "warning", words(name), where, [text]);
  });
}

function showProblems(status) {
  const notices = problemNotices(status);
  document.title = `${notices.length ? "⚠ " : ""}${status.node} · quorate`;
  if (!notices.length) notices.push(notice("good", "healthy", "no node reports a problem", []));
  if (status.following != null && status.standing !== "fenced") {
    const end = status.following.startsWith("quorate://") ? "quorate promote" : "quorate import --cut-over";
    const text = `${status.following}; read-only until ${end}`;
    const ageMs = status.following_age_ms;
    const age = ageMs == null ? "of unknown age" : `at most ${(ageMs / 1000).toFixed(1)} s old`;
    notices.push(notice("unknown", "following", "", [text, `the copy is ${age}`]));
  }
  fill("problems", notices);
}

// Shards and members

/** This node's shard as it sees it, and the others as their leaders report them. */
function shardsOf(status) {
  const own = { leader: status.leader, members: status.members, isOwn: true };
  const member = ({ leader, unreachable }, name) =>
    ({ name, leads: name === leader, up: leader ? !unreachable.includes(name) : null });
  const all = (status.shards?.shards ?? []).map((shard) => (shard.id === status.shards.shard
    ? { ...shard, ...own }
    : { ...shard, members: shard.members.map((name) => member(shard, name)) }));
  return all.some(({ isOwn }) => isOwn) ? all : [{ id: status.shards?.shard, state: "removed", ...own }, ...all];
}

function leaderCard(status, { id, state, leader, members, isOwn }) {
  const { voters, needed } = status.majority;
  const up = members.filter(({ up }) => up).length;
  const note = isOwn
    ? joined([`${voters} of ${members.length} members vote`, `${needed} needed`, `term ${status.term}`])
    : leader ? `${up} of ${members.length} members are up` : "this node reaches no leader of the shard";
  const name = id == null ? "Leader" : `Leader of shard ${id}`;
  if (leader) return card(name, link(status, leader), note, up < members.length ? "warning" : "");
  return state === "joining" ? card(name, "joining", "") : card(name, "no leader", note, "critical");
}

/** The tone and the word for a member's health. `state` is known only of the members of this node's shard. */
function health({ up, state = "" }, report) {
  if (up === false) return ["critical", "unreachable"];
  const problems = report?.problems ?? [];
  const doubts = [
    ...problems.map(({ name }) => words(name)),
    ...state.split(", ").filter((word) => !["", "this node", "up", "voting"].includes(word)),
  ];
  const tone = problems.some(({ critical }) => critical) ? "critical" : "warning";
  if (doubts.length) return [tone, [...new Set(doubts)].join(", ")];
  if (report) return ["good", "healthy"];
  return ["unknown", up ? "up, no report" : "unknown"];
}

/** The highest lag that any node reports of a member. Only a leader reports that there is none. */
function lagCell({ up, leads }, lag) {
  if (up === false || (!lag && !leads)) return NONE;
  const { entries, bytes: size, ms, catching_up } = lag ?? {};
  if (catching_up) return "catching up";
  const amounts = [entries && counted(entries, "entry", "entries"), size && bytes(size)].filter(Boolean);
  if (!amounts.length) return "none";
  return [amounts[0], small(joined([amounts[1], ms >= 1000 && `for ${time(ms)}`]))];
}

function memoryCell(memory) {
  if (!memory) return NONE;
  const { data_bytes, limit_bytes, resident_bytes } = memory;
  const data = `${bytes(data_bytes)}${limit_bytes ? ` of ${bytes(limit_bytes)}` : ""}`;
  return [data, resident_bytes && small(`process: ${bytes(resident_bytes)}`)];
}

function memberRow(status, member) {
  const node = status.nodes.find(({ name }) => name === member.name);
  const report = member.up === false ? null : node?.report;
  const [tone, word] = health(member, report);
  const zone = member.zone ?? node?.report?.zone;
  const place = joined([zone && `zone ${zone}`, member.preferred_leader && "preferred leader"]);
  const name = element("span", [
    link(status, member.name),
    member.leads && [" ", element("span", "leader", { class: "badge" })],
    member.name === status.node && [" ", small("this\u00a0node")],
  ]);
  const offset = member.up && Math.abs(member.clock_offset_ms) >= OFFSET_SHOWN_MS;
  const clock = offset && small(`clock off by ${time(member.clock_offset_ms)}`);
  const state = element("span", [element("span", word, { class: "health" }), " ", clock]);
  const cells = [
    lagCell(member, node?.lag), memoryCell(report?.memory), report?.version ?? NONE,
    count(report?.per_second), took(report?.p99_us), count(report?.clients),
  ];
  return row([element("div", [name, " ", state, place && small(place, { class: "place" })], { class: "member" }), ...cells], tone);
}

function shardRows(status, { id, state, slots, keys, bytes: size, members }) {
  const about = joined([
    state !== "active" && state,
    slots != null && counted(slots, "slot"),
    keys != null && `${counted(keys, "key")} · ${bytes(size)}`,
  ]);
  const title = element("th", [element("b", `Shard ${id}`), " ", about],
    { colspan: MEMBER_COLUMNS.length, scope: "rowgroup" });
  return element("tbody", [id != null && element("tr", title), members.map((member) => memberRow(status, member))]);
}

function movesOf({ moves, stopped }) {
  if (!moves) return "";
  const rest = moves.seconds_left == null ? "" : `, about ${time(moves.seconds_left * 1000)} to go`;
  return `${counted(moves.slots_left, "slot")} left to move, ${stopped ? "stopped" : `${moves.percent} % done${rest}`}`;
}

function showEvents(status) {
  const lines = status.events.map(({ at_ms, node, text }) =>
    element("p", [element("time", small(moment(at_ms))), element("span", [element("b", node), " ", text])]));
  fill("events", lines.length ? lines : small("none"));
}

// Charts. Both axes of a plot run from 0 to 100.

/** A scale has the values of its grid lines, and gives the height of a value from 0 to 1. */
function linearScale(values) {
  const most = Math.max(10, ...values);
  const power = 10 ** Math.floor(Math.log10(most));
  const top = power * [1, 2, 3, 4, 6, 8, 10].find((factor) => factor * power >= most);
  return { ticks: [0, top / 2, top], height: (value) => value / top };
}

/** A scale on which one slow request does not flatten all others. */
function logScale(values) {
  const powers = values.length ? values.map((value) => Math.log10(Math.max(value, 10))) : [2];
  const low = Math.floor(Math.min(...powers));
  const high = Math.max(Math.ceil(Math.max(...powers)), low + 2);
  const ticks = Array.from({ length: high - low + 1 }, (_, at) => 10 ** (low + at));
  return { ticks, height: (value) => Math.max(0, Math.log10(value) - low) / (high - low) };
}

/** The path through some points. It has a gap where they are more than `gap` apart. */
function trace(points, gap) {
  const step = ([x, y], at) => `${at && x - points[at - 1][0] <= gap ? "L" : "M"}${x.toFixed(2)} ${y.toFixed(2)}h0`;
  return points.map(step).join("");
}

function chart({ title, load, lines, scaleOf, format, tick, isArea }) {
  const span = 6e4 * (SPANS.find((minutes) => minutes * 6e4 >= (load.age_ms[0] ?? 0)) ?? SPANS.at(-1));
  const samples = load.age_ms.map((age, at) => ({ age, at, x: 100 - (100 * age) / span })).filter(({ x }) => x >= 0);
  const having = (values) => samples.filter(({ at }) => values[at] != null);
  const all = lines.flatMap(({ values }) => having(values).map(({ at }) => values[at]));
  const scale = scaleOf(all);
  const y = (value) => 100 - 100 * scale.height(value);
  const distance = ({ x }) => Math.abs(x - 100 * (pointer ?? 1));
  const chosen = samples.toSorted((a, b) => distance(a) - distance(b))[0];
  const path = (d, style = "") => element("path", [], { d, class: style });
  const paths = lines.map(({ values, tone }) => {
    const points = having(values).map(({ at, x }) => [x, y(values[at])]);
    const d = trace(points, isArea ? Infinity : (100 * 3 * load.every_ms) / span);
    return [isArea && d && path(`${d}V100H${points[0][0]}Z`, `area ${tone}`), path(d, `line ${tone}`)];
  });
  const grid = path(scale.ticks.map((value) => `M0 ${y(value)}H100`).join(""));
  const cursor = pointer != null && chosen && path(`M${chosen.x} 0V100`, "unknown");
  const labels = [
    scale.ticks.map((value) => small(tick(value), { style: `right: 100%; top: ${y(value)}%; translate: -.4rem -50%` })),
    [0, 50, 100].map((x) =>
      small(ago(span * (1 - x / 100)), { style: `left: ${x}%; top: 100%; translate: -${x}% .3rem` })),
  ];
  const range = all.length ? `between ${format(Math.min(...all))} and ${format(Math.max(...all))}` : "no requests";
  const plot = element("div",
    [element("svg", [grid, paths, cursor], { viewBox: "0 0 100 100", preserveAspectRatio: "none" }), labels],
    { class: "plot", role: "img", "aria-label": `${title} in the last ${time(span)}: ${range}` });
  const legend = lines.map(({ name, values, tone }) =>
    element("span", [element("b", format(values[chosen?.at])), " ", small(name)], { class: tone }));
  const caption = small(joined([title, cursor && ago(chosen.age)]));
  return element("figure", [element("figcaption", [caption, legend]), plot]);
}

function showCharts({ load, nodes }) {
  const reporting = load.nodes.at(-1) ?? 0;
  const share = reporting < nodes.length ? `; only ${reporting} of its ${nodes.length} nodes report` : "";
  fill("scope", `of the whole cluster${share}`);
  const rate = [{ name: "per second", values: load.per_second, tone: "first" }];
  const latency = [
    { name: "median", values: load.p50_us, tone: "first" },
    { name: "p99", values: load.p99_us, tone: "second" },
  ];
  fill("charts", [
    chart({ title: "Requests", load, lines: rate, scaleOf: linearScale, format: count, tick: compact, isArea: true }),
    chart({ title: "Latency", load, lines: latency, scaleOf: logScale, format: took, tick: took }),
  ]);
}

function point(event) {
  const plot = event.type === "pointerleave" ? null : event.target.closest(".plot")?.getBoundingClientRect();
  pointer = plot ? (event.clientX - plot.left) / plot.width : null;
  showCharts(latest);
}

// This node

const PHASES = {
  execution: "executing commands",
  queue: "waiting behind others",
  disk: "waiting for the disk",
  majority: "waiting for a majority",
};

function timeCard({ dominant, phases } = {}) {
  if (!dominant) return card("Most time goes to", NONE, "no requests in the last minute");
  const { total_us, longest_us } = phases.find(({ phase }) => phase === dominant);
  const share = (100 * total_us) / Math.max(1, phases.reduce((sum, phase) => sum + phase.total_us, 0));
  return card("Most time goes to", PHASES[dominant], `${count(share)} % in the last minute, up to ${took(longest_us)}`);
}

function historyCard(history) {
  if (!history) return card("History goes back", NONE, "none is kept");
  const { since_ms, span_ms, bytes: size, archive_lag_ms: lag, warning } = history;
  const archive = lag != null && (lag < 1000 ? "archived" : `archive ${time(lag)} behind`);
  const details = [`to ${moment(since_ms)}`, size && bytes(size), archive, warning];
  return card("History goes back", time(span_ms), joined(details));
}

function spillCard({ cold_bytes, limit_bytes, waiting_percent }) {
  const details = [`of ${bytes(limit_bytes)}`, `waiting for it ${waiting_percent} % of the time`];
  return card("Data on disk", bytes(cold_bytes), joined(details));
}

function showNode(status) {
  const { memory, disk } = status;
  fill("node", joined([status.node, `version ${status.version}`, `up for ${time(status.uptime_ms)}`]));
  const limit = memory.limit_bytes && `of ${bytes(memory.limit_bytes)}`;
  fill("figures", [
    card("Data", bytes(memory.data_bytes), joined([limit, `process: ${bytes(memory.resident_bytes)}`])),
    ...(memory.spill ? [spillCard(memory.spill)] : []),
    card("Free disk", bytes(disk.free_bytes), `of ${bytes(disk.total_bytes)}`),
    historyCard(status.history),
    timeCard(status.time),
  ]);
}

function showLevels(status, before) {
  const seconds = before ? (status.uptime_ms - before.uptime_ms) / 1000 : 0;
  const used = status.databases.filter(({ number, keys }) => number === 0 || keys);
  const hasLevels = used.length > 1;
  const requestsBefore = (level) => before.databases.find((it) => it.level === level).requests;
  const rows = used.map(({ level, keys, keyspace, requests, latency_us }) => row([
    [hasLevels ? level : "all", small(keyspace.map((db) => `db${db.number}:\u00a0${count(db.keys)}`).join(", "))],
    count(keys),
    seconds > 0 ? count(Math.max(0, requests - requestsBefore(level)) / seconds) : NONE,
    took(latency_us?.p50),
    took(latency_us?.p99),
  ]));
  fill("databases", [head([hasLevels ? "level" : "databases", "keys", "req/s", "median", "p99"]), element("tbody", rows)]);
}

function showSlow({ slow_groups }) {
  const rows = slow_groups.map(({ command, client, client_name, count: times, worst_us, last_at }) => row([
    [command, small(joined([client_name, client]))],
    count(times),
    took(worst_us),
    element("span", ago(Date.now() - last_at * 1000), { title: moment(last_at * 1000) }),
  ]));
  const names = head(["command", "count", "worst", "last"]);
  fill("slow", rows.length ? [names, element("tbody", rows)] : element("thead", element("tr", element("th", "none"))));
}

// Updates

function show(status, before) {
  const shards = shardsOf(status);
  const size = [status.shards && counted(shards.length, "shard"), counted(status.nodes.length, "node")];
  fill("about", joined([...size, `as seen by ${status.node}`]));
  showProblems(status);
  fill("leaders", shards.map((shard) => leaderCard(status, shard)));
  showCharts(status);
  fill("moves", movesOf(status.shards ?? {}));
  const rows = shards.map((shard) => shardRows(status, shard));
  fill("members", [head(MEMBER_COLUMNS), rows]);
  showEvents(status);
  showNode(status);
  showLevels(status, before);
  showSlow(status);
  document.querySelector("main").hidden = false;
}

/** `refusal` is what the node has answered instead of its status, if it has answered. */
function showSilence(refusal) {
  document.title = "⚠ no answer · quorate";
  const all = latest?.nodes.filter(({ name }) => name !== latest.node) ?? [];
  const others = all.sort((a, b) => !a.report - !b.report).slice(0, SUGGESTED_MAX);
  fill("problems", notice("critical", refusal ? "this node gives no status" : "this node does not answer", "", [
    refusal ?? "It is down, cut off, or busy with a long request.",
    latest && `The figures below are from ${moment(receivedAt)}.`,
    others.length && ["Try ", listed(others.map(({ name }) => link(latest, name))), "."],
  ].filter(Boolean)));
}

async function update() {
  let response, isAnswered = false;
  try {
    // A relative address would have the password of the page's own, which fetch refuses.
    const address = new URL("status.json", location.origin + location.pathname);
    response = await fetch(address, { signal: AbortSignal.timeout(2 * EVERY_MS) });
    if (!response.ok) throw new Error(await response.text());
    const status = await response.json();
    show(status, latest);
    [latest, receivedAt, isAnswered] = [status, Date.now(), true];
  } catch (error) {
    showSilence(response && error.message);
  }
  document.body.classList.toggle("stale", !isAnswered);
  setTimeout(update, EVERY_MS);
}

for (const type of ["pointerdown", "pointermove", "pointerleave"]) {
  document.getElementById("charts").addEventListener(type, point);
}
update();
