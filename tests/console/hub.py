"""Olga opens the console of a hub in the morning, finds the van that needs help, and lets new devices in."""

import os
import re
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from urllib.error import HTTPError
from urllib.parse import parse_qsl, urlsplit

from playwright.sync_api import Locator, Page, Route, expect
from rig import MARKUP, PATIENCE_MS, PHONE, Browser, Node, button, field, fill, link, node, sees

HUB = "hub-frankfurt"
# Most vans after this one sleep. Hundreds of connected nodes without optimization need more than two cores.
AWAKE_COUNT = 30


def card(page: Page, title: str) -> Locator:
    return page.get_by_role("region", name=title, exact=True)


def names(page: Page) -> Locator:
    return page.locator("tbody td.name > a")


def until_states(hub: Node, **counts: int) -> None:
    deadline = time.monotonic() + 3 * PATIENCE_MS / 1000
    while not counts.items() <= (states := hub.call("GET", "/fleet?limit=0")["states"]).items():
        assert time.monotonic() < deadline, states
        time.sleep(0.5)


def fill_store(van: Node, name: str) -> None:
    for number in range(100):
        try:
            van.call("PUT", f"/documents/scans/{name}:{number}", {"image": os.urandom(100_000).hex()})
        except HTTPError as error:
            assert error.code == 507, error
            return
    raise AssertionError("the store is not full")


@contextmanager
def depot(count: int, full: int, off: range, pending: int) -> Iterator[Node]:
    """Runs a hub with `count` vans. The store of the van `full` is full. `pending` further devices wait."""
    with node(HUB) as hub, ExitStack() as running:
        hub.call("PUT", "/collections/scans", {"history": "latest"})
        for group, interval in [("north", {}), ("south", {}), ("rural", {"sync_interval": "4h"})]:
            hub.call("PUT", f"/groups/{group}", {"own": ["orders", "scans"], "peers": [hub.as_peer()], **interval})
        asleep = set(range(AWAKE_COUNT + 1, count + 1)) - {full, *off}
        for number in range(1, count + 1):
            name, group = f"van-{number}", "rural" if number in asleep else "north" if number % 3 else "south"
            line = hub.call("POST", "/members/invite", {"name": name, "group": group})["invitation"]
            limit = {"PEAT_STORE_MAX_BYTES": "4MB"} if number == full else {}
            with ExitStack() as one:
                van = one.enter_context(node(name, hub, PEAT_FORMATION_SECRET=line, **limit))
                van.call("GET", "/sync?wait_ms=60000")
                if limit:
                    fill_store(van, name)
                if number not in off:
                    running.push(one.pop_all())
        until_states(hub, asleep=len(asleep))
        hub.fill("orders", {f"van-{number}:1": {"customer": "Bakery"} for number in range(1, count + 1)})
        line = hub.call("POST", "/groups/north/enrollments", {"approve": True})["line"]
        for number in range(pending):
            running.enter_context(node(f"van-{count + 9 + number}", hub, PEAT_FORMATION_SECRET=line))
        until_states(hub, in_sync=count - len(off) - len(asleep), off=len(off), pending=pending)
        yield hub


def look(browser: Browser, hub: Node, count: int, full: int) -> None:
    """Follows the links from the first page to the cause, on a desk and on a phone."""
    for suffix, options in [(f"-{count}", {}), (f"-{count}-phone", PHONE)]:
        page = browser.open(f"{hub.url}/#token={hub.admin}", **options)
        # On a machine whose own disk is filling up, the other vans need attention, too.
        expect(page.get_by_role("heading", level=1)).to_have_text(
            re.compile(f"(van-{full} needs|devices need) attention")
        )
        expect(card(page, "Waiting for approval")).to_contain_text("pending for")
        expect(card(page, "Longest without contact")).to_contain_text("1 document waiting")
        expect(page.locator("main button.danger")).to_have_count(0)
        browser.check(page, f"overview{suffix}")
        if not options:
            places = [one.bounding_box() for one in page.locator("header :is(a, button)").all()]
            assert max(one["y"] for one in places) < min(one["y"] + one["height"] for one in places), "two rows"
            assert page.locator("header nav").evaluate("views => views.scrollWidth <= views.clientWidth")
        link(page, "Fleet").click()
        expect(names(page).nth(1)).to_have_text("van-2")
        browser.check(page, f"fleet{suffix}")
        page.go_back()
        card(page, "Warnings").get_by_role("link", name=f"van-{full}", exact=True).click()
        sees(page, "✗ rejects writes")
        expect(page.locator("dt:text-is('Last address') + dd")).to_have_text(re.compile(r"^[0-9a-f.:]+$"))
        browser.check(page, f"device{suffix}")
        page.context.close()


def overview(browser: Browser) -> None:
    with depot(3, full=2, off=range(3, 4), pending=2) as hub:
        look(browser, hub, 3, full=2)
        page = browser.open(f"{hub.url}/#token={hub.admin}")
        link(page, "All that need attention").click()
        expect(field(page, "Warning")).to_have_value("any")
        field(page, "Warning").select_option("refuses_writes")
        expect(names(page)).to_have_text(["van-2"])
        link(page, "Show all devices").click()
        expect(names(page)).to_have_text(["van-2", "van-1", "van-3", "van-12", "van-13"])

        field(page, "State").select_option("pending")
        page.reload()
        expect(names(page)).to_have_text(["van-12", "van-13"])
        field(page, "Select this page").check()
        browser.check(page, "selection")
        button(page, "Approve 2 devices").click()
        sees(page, "Approved 2 devices.")

        page.goto(f"{hub.url}/#/fleet?group=north&search=van-1")
        expect(names(page)).to_have_text(["van-1", "van-12", "van-13"])
        button(page, "Select all 3").click()
        expect(field(page, "Select van-12")).to_be_checked()
        field(page, "Select van-12").uncheck()
        field(page, "Move into").select_option("south")
        button(page, "Move 2 devices").click()
        sees(page, "Moved 2 devices.")
        moved = hub.call("GET", "/fleet?group=south&natural=true")["devices"]
        assert [one["name"] for one in moved] == ["van-1", "van-3", "van-13"], moved
        browser.close()


def unready_hub(browser: Browser) -> None:
    """The first page is needed most when `/ready` answers with an error status."""
    with node(HUB, PEAT_STATIC_PEERS="hub-berlin@127.0.0.1:1") as hub:
        hub.call("POST", "/members/invite", {"name": "van", "own": ["orders"]})
        page = browser.open(f"{hub.url}/#token={hub.admin}", expected=["503"])
        expect(page.get_by_role("heading", level=1)).to_have_text(re.compile(r"This hub has \d problem"))
        card(page, "This hub").get_by_role("link", name=re.compile("^sync: .*hub-berlin")).click()
        expect(page).to_have_url(re.compile("#/node$"))
        browser.close()


def crowd(browser: Browser) -> None:
    """Runs only if it is named, because its 300 real vans need minutes and several GB."""
    with depot(300, full=217, off=range(11, 300, 25), pending=3) as hub:
        look(browser, hub, 300, full=217)


def large_fleet(browser: Browser) -> None:
    """The lists are made here from one real row, because so many devices need more than one machine."""
    with node(HUB) as hub:
        hub.call("POST", "/members/invite", {"name": "van", "own": ["orders"]})
        real = hub.call("GET", "/fleet")
        row = {**real["devices"][0], "host": MARKUP, "version": MARKUP}
        devices = [{**row, "name": f"van-{number}", "key": f"{number:04}" * 16} for number in range(10_000)]
        member = {"kind": "invited", "leaf": True, "read": ["maps"], "write": [], "reachable": False}
        members = [{**member, "name": one["name"], "key": one["key"]} for one in devices]

        def answer(route: Route) -> None:
            asked = dict(parse_qsl(urlsplit(route.request.url).query))
            matches = [one for one in devices if asked.get("search", "") in one["name"]]
            shown = matches[int(asked.get("offset", 0)) :][: int(asked.get("limit", len(matches)))]
            route.fulfill(json={**real, "count": len(devices), "matches": len(matches), "devices": shown})

        page = browser.open(f"{hub.url}/#token={hub.admin}", **PHONE)
        page.route("**/api/v1/fleet?*", answer)
        page.route("**/api/v1/members", lambda route: route.fulfill(json={"can_sign": True, "members": members}))
        rows = page.locator("tbody tr")
        link(page, "Fleet").click()
        link(page, "Next").click()
        sees(page, "Page 2 of 100")
        expect(names(page).first).to_have_text("van-100")
        button(page, "Select all 10,000").click()
        sees(page, "10,000 selected")
        fill(page, {"Find a device": "van-9999"})
        expect(rows).to_have_count(1)
        expect(rows).to_contain_text(f"calls itself {MARKUP}")
        expect(page.locator("main img")).to_have_count(0)
        browser.check(page, "large-fleet")

        link(page, "Members").click()
        sees(page, "The first 25 of 10,000")
        button(page, "Show more").click()
        expect(rows).to_have_count(50)
        fill(page, {"Find a member": "van-9999"})
        expect(rows).to_contain_text(["invited, leaf"])
        browser.check(page, "large-members")
        browser.close()
