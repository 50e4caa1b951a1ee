"""Two releases that reach each other only through their load balancers."""

from clients import Ledger, await_jobs
from guide import Shell, commands
from releases import Release, eventually


def assert_roles(source: Release, standby: Release, mark: str) -> None:
    assert source.quorate("cli", "SET", "mark", mark).strip() == "OK"
    assert standby.says("READONLY", "cli", "SET", "mark", "at the standby")
    eventually("the standby follows", lambda: standby.says(mark, "cli", "GET", "mark"))


def run_regions(main: Release, far: Release) -> None:
    shell, (set_up,), (save_authority,) = Shell(main), commands("Two regions"), commands("TLS")
    switch, switch_back = commands("Switch, and switch back")
    force, take_back = commands("If a region is lost")
    main.install()
    shell.run(set_up)
    shell.run(save_authority)
    login = {"password": main.secret(), "tls": {"ca": (shell.folder / "ca.crt").read_text()}}
    assert_roles(main, far, "installed")

    with Ledger(main, **login) as at_main:
        shell.run(switch)
        assert_roles(far, main, "switched")
        with Ledger(far, **login) as at_far:
            await_jobs(far, at_main.acknowledged())
        shell.run(switch_back)
        await_jobs(main, at_far.acknowledged())
    assert_roles(main, far, "switched back")

    main.destroy()
    shell.run(force)
    with Ledger(far, **login) as at_far:
        await_jobs(far, at_main.acknowledged())
    main.upgrade(waits=False)
    eventually("main is back", lambda: len(main.pods()) == 3 and main.says("3 of 3 nodes vote", "status"))
    shell.run(take_back)
    assert_roles(main, far, "taken back")
    with Ledger(main, **login):
        await_jobs(main, at_far.acknowledged())


def regions(release: Release) -> None:
    """A standby, a switch and the way back, the loss of a region and its return"""
    main, far = Release(release.kubelet, "main"), Release(release.kubelet, "far")
    try:
        run_regions(main, far)
    finally:
        main.destroy()
        far.destroy()
