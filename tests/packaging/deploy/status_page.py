"""The status page of a live node in a browser, while its cluster grows and falls apart. See `run`."""

import json
import sys
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

from nodes import Node, cluster, get, run, wait
from support.browser import Browser

MARKUP = "<img/src=x/onerror=alert(1)><u>" + "long" * 30


def status(node: Node) -> dict:
    return dict(json.loads(get(node.http, "/status.json")))


def each(selector: str, field: str = "textContent") -> str:
    return f"[...document.querySelectorAll({json.dumps(selector)})].map((one) => one.{field})"


def shows(browser: Browser, selector: str, text: str) -> None:
    browser.wait(f"{each(selector)}.some((text) => text.includes({json.dumps(text)}))")


def links_to(browser: Browser, ports: list[int]) -> None:
    expected = json.dumps(sorted(f"http://localhost:{port}/" for port in ports))
    browser.wait(f"{each('#members a', 'href')}.sort().join() === {expected}.join()")


def shows_of_each_member(browser: Browser, node: Node, count: int) -> None:
    for column, text in ((2, "none"), (3, "process"), (4, status(node)["version"])):
        cells = each(f"#members td:nth-child({column})")
        browser.wait(f"{cells}.filter((text) => text.includes({json.dumps(text)})).length === {count}")


def look(browser: Browser, shots: Path | None, state: str) -> None:
    for name, width, dark in (("phone", 320, False), ("dark", 360, True), ("desktop", 1100, False)):
        browser.size(width, 1600, dark)
        browser.settle()
        excess = browser.run("document.documentElement.scrollWidth - document.documentElement.clientWidth")
        assert excess == 0, f"{state}: {excess} px too wide for {width} px"
        if shots:
            browser.screenshot(shots / f"{state}-{name}.png")


def check_healthy(browser: Browser, nodes: list[Node]) -> None:
    node = nodes[0]
    slow = [f"CLIENT SETNAME {MARKUP}", "SELECT 2", "CONFIG SET slowlog-log-slower-than 0", *["SET name john"] * 3]
    node.ask(*slow, "CONFIG SET slowlog-log-slower-than -1")
    # The charts have the requests of other nodes, and those from before the page was opened.
    writes = ["SET n 1"] * 100
    wait("a sample with requests", lambda: nodes[1].ask(*writes) and sum(status(node)["load"]["per_second"]) > 40)
    browser.ask("Page.navigate", url=f"http://127.0.0.1:{node.http}/")
    # The disk of this machine may be nearly full.
    is_low = any(one["name"] == "disk_low" for one in status(node)["problems"])
    shows(browser, "#problems b", "disk low" if is_low else "healthy")
    charts = browser.run(each(".plot", "ariaLabel"))
    assert len(charts) == 2 and all("between" in chart for chart in charts), charts
    shows(browser, "#leaders", "3 of 3")
    shows(browser, "#leaders b", status(node)["leader"])
    shows(browser, "#members .badge", "leader")
    links_to(browser, [other.http for other in nodes[1:]])
    shows_of_each_member(browser, node, 3)
    shows(browser, "#events", "started with version")
    shows(browser, "#databases small", "db2:\xa01")
    # Only the main port names clients.
    assert MARKUP not in "".join(browser.run(each("#slow tbody tr", "innerText")))
    browser.ask("Page.navigate", url=f"http://127.0.0.1:{node.port}/")
    shows(browser, "#slow small", MARKUP)
    rows = browser.run(each("#slow tbody tr", "innerText.split(/\\s+/)"))
    assert [(row[1], row[4]) for row in rows if row[0] == "SET"] == [(MARKUP, "3")], "one group, and markup stays text"
    browser.ask("Page.navigate", url=f"http://127.0.0.1:{node.http}/")
    shows(browser, "#leaders", "3 of 3")
    assert browser.complaints == [], browser.complaints


def check_levels(browser: Browser, node: Node) -> None:
    """The page names no consistency level until a weaker one has keys."""
    levels = each("#databases tbody td:first-child", "firstChild.textContent")
    browser.ask("Page.navigate", url=f"http://127.0.0.1:{node.http}/")
    browser.wait(f"{levels}.join() === 'all'")
    node.ask("SELECT quorum", "SET name john")
    browser.wait(f"{levels}.join() === 'strong,quorum'")


def check_placement(browser: Browser, nodes: list[Node]) -> None:
    for node, zone in zip(nodes, "abc", strict=True):
        node.ask(f"CONFIG SET availability-zone eu-1{zone}")
    next(node for node in nodes if status(node)["node"] == status(node)["leader"]).ask("CONFIG SET leader-priority 1")
    browser.wait(f"{each('#members .place')}.filter((text) => text.startsWith('zone eu-1')).length === 3")
    shows(browser, "#members .member:has(.badge) .place", "preferred leader")


def check_focus(browser: Browser) -> None:
    browser.run("document.querySelector('#members a').focus()")
    before = browser.run("receivedAt")
    browser.wait(f"receivedAt > {before}")
    assert browser.run("document.activeElement.matches('#members a')"), "an update keeps the focus"


def check_shards(browser: Browser, nodes: list[Node], added: list[Node], shots: Path | None) -> None:
    run(nodes[0].program, "shards", "add", f"localhost:{added[0].port}", "--at", nodes[0].port, "--yes", "--wait")
    shows(browser, "#members tbody th", "Shard 1")
    leader = status(added[0])["leader"]
    shows(browser, "#leaders b", leader)
    links_to(browser, [other.http for other in nodes[1:] + added])
    shows_of_each_member(browser, nodes[0], 6)
    look(browser, shots, "shards")
    # This is a problem of a follower in another shard, which this node has no link to.
    follower = next(node for node in added if f"localhost:{node.port}" != leader)
    follower.ask("CONFIG SET maxmemory 1")
    shows(browser, "#problems a", f"localhost:{follower.port}")
    shows(browser, "#members .health", "memory full")
    follower.process.kill()
    shows(browser, "#members .critical", f"localhost:{follower.port}")
    shows(browser, "#events", f"localhost:{follower.port} became unreachable")
    shows(browser, "#scope", "only 5 of its 6 nodes")
    look(browser, shots, "member-down")


def check_login(browser: Browser, nodes: list[Node], others: list[Node]) -> None:
    node = nodes[0]
    node.ask("ACL SETUSER viewer on >sesame +status +info", "CONFIG SET requirepass secret")
    for login in ("", "viewer:wrong@"):
        answer = browser.ask("Page.navigate", url=f"http://{login}127.0.0.1:{node.port}/")
        assert "AUTH" in answer.get("errorText", ""), answer
    browser.ask("Page.navigate", url=f"http://viewer:sesame@127.0.0.1:{node.port}/")
    shows(browser, "#about", f"localhost:{node.port}")
    links_to(browser, [other.port for other in others])


def check_losses(browser: Browser, nodes: list[Node], shots: Path | None) -> None:
    nodes[2].process.kill()
    shows(browser, "#problems .warning", "member down")
    shows(browser, "#members .critical", f"localhost:{nodes[2].port}")
    nodes[1].process.kill()
    shows(browser, "#problems .critical", "no majority")
    shows(browser, "#leaders .critical", "1 of 3")
    look(browser, shots, "no-majority")
    nodes[0].process.kill()
    shows(browser, ".stale #problems", "does not answer")
    shows(browser, ".stale #problems a", "localhost:")
    look(browser, shots, "dead")


def main(program: str, shots: Path | None) -> None:
    with closing(Browser("chromium")) as browser, cluster(program) as nodes, cluster(program) as added:
        check_levels(browser, nodes[0])
        check_healthy(browser, nodes)
        check_placement(browser, nodes)
        check_focus(browser)
        look(browser, shots, "healthy")
        check_shards(browser, nodes, added, shots)
        check_login(browser, nodes, nodes[1:] + added)
        check_losses(browser, nodes, shots)
        asked = {(url.hostname, url.port) for url in map(urlsplit, browser.requests) if url.scheme != "data"}
        assert asked == {("127.0.0.1", nodes[0].http), ("127.0.0.1", nodes[0].port)}, asked
        blocked = [text for text in browser.complaints if "Content Security Policy" in text]
        assert not blocked, blocked
    print("ok  status page")


main(sys.argv[1], Path(sys.argv[2]) if sys.argv[2:] else None)
