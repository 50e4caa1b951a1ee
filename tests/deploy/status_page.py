"""The status page of a live node in a browser, while its cluster falls apart. See `run`."""

import json
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

from browser import Browser
from nodes import Node, cluster, get

MARKUP = "<img/src=x/onerror=alert(1)><u>" + "long" * 30


def shows(browser: Browser, selector: str, text: str) -> None:
    browser.wait(f"[...document.querySelectorAll('{selector}')].some((one) => one.textContent.includes('{text}'))")


def look(browser: Browser, shots: Path | None, state: str) -> None:
    for name, width, dark in (("phone", 320, False), ("dark", 390, True), ("desktop", 1100, False)):
        browser.size(width, 1100, dark)
        browser.settle()
        excess = browser.run("document.documentElement.scrollWidth - document.documentElement.clientWidth")
        assert excess == 0, f"{state}: {excess} px too wide for {width} px"
        if shots:
            browser.screenshot(shots / f"{state}-{name}.png")


def check_healthy(browser: Browser, node: Node) -> None:
    node.ask(f"CLIENT SETNAME {MARKUP}", "SELECT 2", "CONFIG SET slowlog-log-slower-than 0", "SET name john")
    node.ask("CONFIG SET slowlog-log-slower-than -1")
    browser.ask("Page.navigate", url=f"http://127.0.0.1:{node.http}/")
    # The disk of this machine may be nearly full.
    is_low = any(one["name"] == "disk_low" for one in json.loads(get(node.http, "/status.json"))["problems"])
    shows(browser, "#problems b", "disk low" if is_low else "healthy")
    shows(browser, "#figures", "3 of 3")
    shows(browser, "#figures", "led by " + json.loads(get(node.http, "/status.json"))["leader"])
    shows(browser, "#members td", "leader")
    shows(browser, "#databases small", "db2: 1")
    assert MARKUP in browser.run("document.getElementById('slow').textContent"), "markup stays text"
    assert browser.complaints == [], browser.complaints


def check_login(browser: Browser, node: Node) -> None:
    node.ask("ACL SETUSER viewer on >sesame +status +info", "CONFIG SET requirepass secret")
    for login in ("", "viewer:wrong@"):
        answer = browser.ask("Page.navigate", url=f"http://{login}127.0.0.1:{node.port}/")
        assert "AUTH" in answer.get("errorText", ""), answer
    browser.ask("Page.navigate", url=f"http://viewer:sesame@127.0.0.1:{node.port}/")
    shows(browser, "h1", f"localhost:{node.port}")


def check_losses(browser: Browser, nodes: list[Node], shots: Path | None) -> None:
    nodes[2].process.kill()
    shows(browser, "#problems .warning", "member down")
    shows(browser, "#members .critical", f"localhost:{nodes[2].port}")
    nodes[1].process.kill()
    shows(browser, "#problems .critical", "no majority")
    shows(browser, "#figures", "1 of 3")
    look(browser, shots, "no-majority")
    nodes[0].process.kill()
    shows(browser, ".stale #problems", "does not answer")
    look(browser, shots, "dead")


def main(program: str, place: Path, shots: Path | None) -> None:
    with closing(Browser("chromium")) as browser, cluster(program, place) as nodes:
        check_healthy(browser, nodes[0])
        look(browser, shots, "healthy")
        check_login(browser, nodes[0])
        check_losses(browser, nodes, shots)
        asked = {(url.hostname, url.port) for url in map(urlsplit, browser.requests) if url.scheme != "data"}
        assert asked == {("127.0.0.1", nodes[0].http), ("127.0.0.1", nodes[0].port)}, asked
        blocked = [text for text in browser.complaints if "Content Security Policy" in text]
        assert not blocked, blocked
    print("ok  status page")


with tempfile.TemporaryDirectory() as folder:
    main(sys.argv[1], Path(folder), Path(sys.argv[2]) if sys.argv[2:] else None)
