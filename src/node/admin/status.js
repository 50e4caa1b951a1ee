// Fills status.html from status.json. Whatever the node says is inserted as text, never as markup.
"use strict";

const EVERY_MS = 2000;
const NONE = "–";

function element(name, children, className = "") {
  const made = Object.assign(document.createElement(name), { className });
  made.append(...[children].flat());
  return made;
}

/** Leaves what has not changed, so that it stays selected and is not read aloud again. */
function fill(id, children) {
  const place = document.getElementById(id);
  if (place.innerHTML !== element("div", children).innerHTML) place.replaceChildren(...children);
}

function scaled(value, units) {
  if (value == null) return NONE;
  const [unit, size] = units.findLast(([, size]) => Math.abs(value) >= size) ?? units[0];
  return `${(value / size).toLocaleString("en", { maximumFractionDigits: 1 })}\u00a0${unit}`;
}

const count = (value) => Math.round(value).toLocaleString("en");
const bytes = (value) => scaled(value, ["B", "KiB", "MiB", "GiB", "TiB"].map((unit, at) => [unit, 1024 ** at]));
const time = (ms) => scaled(ms, [["ms", 1], ["s", 1e3], ["min", 6e4], ["h", 36e5], ["days", 864e5]]);
const took = (us) => scaled(us, [["µs", 1], ["ms", 1e3], ["s", 1e6]]);
const small = (text) => element("small", text);
const row = (cells, tone) => element("tr", cells.map((cell) => element("td", cell)), tone);
const notice = (tone, title, text) => element("p", [element("b", title), text], tone);
const figure = (name, value, note) => element("div", [small(name), element("b", value), small(note)]);

function lag({ up, leads, lag_entries, lag_bytes, lag_ms, catching_up }) {
  if (!up) return "unknown";
  const entries = lag_entries == null ? "" : `${count(lag_entries)} entries`;
  if (lag_bytes == null) return leads ? NONE : entries;
  const amount = catching_up ? "must catch up" : bytes(lag_bytes);
  return [amount, small(entries), small(lag_ms ? `for ${time(lag_ms)}` : "")];
}

const role = ({ up, leads }) => (leads ? "leader" : up ? "follower" : NONE);

function movesOf({ moves, stopped }) {
  if (!moves) return "no slot is left to move";
  const rest = moves.seconds_left == null ? "" : `, about ${time(moves.seconds_left * 1000)} to go`;
  return `${count(moves.slots_left)} slots left to move, ${stopped ? "stopped" : `${moves.percent} % done${rest}`}`;
}

/** A cluster with one shard has no list. */
function showShards(list) {
  document.querySelector("section").hidden = !list;
  if (!list) return;
  fill("moves", [movesOf(list)]);
  fill("shards", list.shards.map(({ id, state, leader, unreachable, slots, keys, bytes: size }) => row([
    [String(id), small(id === list.shard ? `${state}, this node's` : state)],
    [leader ?? NONE, small(unreachable.length ? `unreachable: ${unreachable.join(", ")}` : "")],
    count(slots),
    keys == null ? NONE : count(keys),
    bytes(size),
  ], (leader && !unreachable.length) || state === "joining" ? "" : "critical")));
}

function show(status, before) {
  const { majority, memory, disk } = status;
  document.title = `${status.problems.length ? "⚠ " : ""}${status.node} · quorate`;
  document.querySelector("h1").textContent = status.node;
  fill("about", [`quorate ${status.version}, up for ${time(status.uptime_ms)}`]);
  const problems = status.problems.map(({ critical, name, text }) =>
    notice(critical ? "critical" : "warning", name.replaceAll("_", " "), text));
  if (!problems.length) problems.push(notice("good", "healthy", "This node knows of no problem."));
  if (status.following != null) {
    problems.push(notice("warning", "following", `${status.following}; other writes are refused until FOLLOW STOP`));
  }
  fill("problems", problems);
  const limit = memory.limit_bytes ? `of ${bytes(memory.limit_bytes)}, ` : "";
  fill("figures", [
    figure("voting nodes", `${majority.voters} of ${status.members.length}`, `${majority.needed} needed`),
    figure("term", String(status.term), status.leader ? `led by ${status.leader}` : "no leader"),
    figure("requests/s", count(status.requests.per_second), `connections: ${count(status.clients)}`),
    figure("data", bytes(memory.data_bytes), `${limit}process: ${bytes(memory.resident_bytes)}`),
    figure("free disk", bytes(disk.free_bytes), `of ${bytes(disk.total_bytes)}`),
  ]);
  showShards(status.shards);
  fill("members", status.members.map((member) => row(
    [[member.name, small(member.state)], role(member), lag(member), time(member.clock_offset_ms)],
    member.up ? "" : "critical")));
  const seconds = before ? (status.uptime_ms - before.uptime_ms) / 1000 : 0;
  fill("databases", status.databases.map(({ number, level, keys, keyspace, requests, latency_us }) => row([
    [level, small(keyspace.map((db) => `db${db.number}: ${count(db.keys)}`).join(", "))],
    count(keys),
    seconds > 0 ? count(Math.max(0, requests - before.databases[number].requests) / seconds) : NONE,
    ...["p50", "p99"].map((name) => took(latency_us?.[name])),
  ])));
  const slow = status.slow.map(({ command, client, client_name, took_us, at }) => row(
    [[command, small(`${client} ${client_name}`)], took(took_us), new Date(at * 1000).toLocaleString()]));
  fill("slow", slow.length ? slow : [row(["none", "", ""])]);
}

async function update(before, shownAt) {
  let status, response;
  try {
    // A relative address would have the password of the page's own, which fetch refuses.
    const address = new URL("status.json", location.origin + location.pathname);
    response = await fetch(address, { signal: AbortSignal.timeout(2 * EVERY_MS) });
    if (!response.ok) throw new Error(await response.text());
    status = await response.json();
    show(status, before);
    shownAt = new Date();
  } catch (error) {
    document.title = "⚠ no answer · quorate";
    const [title, why] = response
      ? ["this node gives no status", error.message]
      : ["this node does not answer", "Try the page of another member."];
    const age = shownAt ? `The figures below are from ${shownAt.toLocaleString()}. ` : "";
    fill("problems", [notice("critical", title, age + why)]);
  }
  document.body.classList.toggle("stale", !status);
  setTimeout(update, EVERY_MS, status, shownAt);
}

update();
