"""Uses the console as a person would, in Chromium and with real nodes. `tests/console/run` installs what this needs.

No page may report an error or an accessibility violation, or send a request to another host.
"""

import argparse
import re
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

from admins import expiry, members, proxy, tables
from erasure import erasure
from fleet import fleet
from groups import enrollment, groups, large_group, sleep
from hub import crowd, large_fleet, overview, unready_hub
from links import lost_phone
from logins import console_command, demo_links, fleet_demo_links
from moves import moves
from node_logs import logs_kept_on_failure, report_logs
from space import space
from people import people, provider
from rig import PHONE, Browser, button, link, node, program, sees
from schemas import prefix, schema, schema_form

DOCUMENTS = 100_000
# The tests with many nodes or documents, and the long stories. `--short` leaves them out.
LONG = {"partition", "large", "formations", "people", "fleet", "large_fleet", "groups", "enrollment", "large_group", "sleep", "overview"}


def partition(browser):
    """Cuts the network of a node, edits on both sides, and connects the node again."""
    with program(r"  (?:alpha|bravo|charlie) +(http://\S+)", 3, "demo") as links:
        urls = [text.split("/#")[0] for text in links]
        alpha, bravo = browser.open(links[0]), browser.open(links[1])
        expect(alpha.get_by_role("heading", name="3 nodes", exact=True)).to_be_visible()
        browser.check(alpha, "mesh")
        alpha.get_by_role("button", name="Cut the network").click()
        expect(alpha.get_by_text("This node is offline")).to_be_visible()
        expect(bravo.get_by_role("heading", name="3 nodes, 1 unreachable")).to_be_visible()
        expect(bravo.get_by_role("button", name="alpha, unreachable since")).to_be_visible()
        expect(bravo.get_by_text("alpha: not connected")).to_be_visible()
        browser.check(bravo, "partition")

        edits = [(alpha, urls[0], "municipality", "Frankfurt"), (bravo, urls[1], "iata_code", "FFF")]
        for page, url, field, value in edits:
            page.goto(f"{url}/#/documents/airports/EDDF")
            page.get_by_label(field).fill(value)
            page.get_by_role("button", name=f"Save {field}").click()
            expect(page.get_by_role("button", name=f"Save {field}")).to_have_count(0)
        browser.check(alpha, "document")
        mesh = browser.open(links[0])
        mesh.get_by_role("button", name="Connect this node again").click()
        expect(mesh.get_by_role("heading", name="3 nodes", exact=True)).to_be_visible()
        for page, *_ in edits:
            for _, _, field, value in edits:
                expect(page.get_by_label(field)).to_have_value(value)
        alpha.get_by_role("tab", name="History").click()
        expect(alpha.get_by_text("bravo changed iata_code")).to_be_visible()

        alpha.goto(f"{urls[0]}/#/documents/vehicles")
        expect(alpha.get_by_role("link", name="charlie-1").first).to_be_visible()
        expect(alpha.locator(".land")).to_have_attribute("d", re.compile("M"))
        # Frankfurt, Nairobi, Beijing, Denver, and the Atlantic.
        places = [[86, -501], [368, 13], [1164, -399], [-1050, -397], [-300, -400]]
        is_land = alpha.locator(".land").evaluate("(land, places) => places.map(place => land.isPointInFill(new DOMPoint(...place)))", places)
        assert is_land == [True, True, True, True, False], is_land
        browser.check(alpha, "map")
        phone = browser.open(f"{links[2]}&view=documents/airports", color_scheme="dark", **PHONE)
        phone.get_by_label("Filter").fill("doc.country == 'DE'")
        phone.get_by_role("button", name="Search").click()
        expect(phone.get_by_role("link", name="EDDF").first).to_be_visible()
        browser.check(phone, "phone")
        link(alpha, "Node").click()
        expect(alpha.get_by_role("log")).to_contain_text("peer=bravo")
        expect(alpha.get_by_role("log")).not_to_contain_text("peer=alpha")
        browser.close()


def cut(browser):
    """The console asks before it cuts the network, but not before it connects the node again."""
    questions, answers = [], ["accept", "dismiss"]

    def answer(dialog):
        questions.append(dialog.message)
        getattr(dialog, answers.pop())()

    with node("depot") as depot:
        page = browser.open(f"{depot.url}/#token={depot.admin}", answer=answer)
        expect(link(page, "depot")).to_be_visible()
        button(page, "Cut the network of this node").click()
        assert len(questions) == 1 and "stops syncing" in questions[0], questions
        assert depot.call("GET", "/node")["online"]
        button(page, "Cut the network of this node").click()
        button(page, "Connect this node again").click()
        expect(button(page, "Cut the network of this node")).to_be_visible()
        assert len(questions) == 2, questions
        browser.close()


def collections(browser):
    """With 40 collections, the documents of the last one are on the first screen, also on a phone."""
    names = [f"inspection-reports-{number:02}" for number in range(38)] + ["w" * 64, "zones"]
    with node("depot") as depot:
        for name in names:
            depot.fill(name, {"first": {"title": "North gate", "open": True}})
        for kind, options in [("phone", PHONE), ("desktop", {})]:
            page = browser.open(f"{depot.url}/#token={depot.admin}", **options)
            link(page, "Documents").click()
            listed = page.get_by_role("navigation", name="Collections").get_by_role("link")
            expect(listed).to_have_count(len(names))
            browser.check(page, f"collections-{kind}")
            for name in names[-2:]:
                link(page, f"{name} 1").click()
                expect(link(page, "first")).to_be_in_viewport(timeout=10_000)
                expect(page.get_by_role("heading", name=name)).to_be_in_viewport()
                browser.check(page, f"collection-{name[:5]}-{kind}")
                link(page, "first").click()
                expect(page.get_by_label("title", exact=True)).to_be_in_viewport()
                browser.check(page, f"document-{name[:5]}-{kind}")
                if kind == "phone":
                    link(page, f"← {name}").click()
                    link(page, "← Collections").click()
                    expect(page.get_by_role("heading", name="Documents")).to_be_in_viewport()
                    assert listed.first.bounding_box()["height"] >= 44, "too small for a finger"
            page.get_by_label("Find a collection").fill("ZON")
            expect(listed.first).to_contain_text("zones")
            for view in ["Mesh", "Fleet", "Groups", "Files", "Conflicts", "Access", "Members", "Node"]:
                link(page, view).click()
                expect(page.get_by_role("heading", level=1)).to_be_in_viewport()
                browser.check(page, f"{view.lower()}-{kind}")
        browser.close()


def large(browser):
    """A node that needs a token, and has many documents."""
    with node("large") as server:
        server.fill("tracks", {f"{n:06}": {"n": n, "name": f"track {n}"} for n in range(DOCUMENTS)})
        page = browser.open(server.url, expected=["401"])
        page.get_by_label("Token").fill(server.admin)
        button(page, "Log in").click()
        link(page, "Documents").click()
        page.get_by_role("link", name="tracks").click()
        sees(page, f"{DOCUMENTS:,} documents")
        page.get_by_label("Filter").fill("doc.n == 99999")
        button(page, "Search").click()
        expect(link(page, "099999")).to_be_visible()
        link(page, "Node").click()
        sees(page, "Broker listening")
        browser.check(page, "node")
        browser.close()


def formation(browser, count):
    """A formation of many nodes. The answers of the node are made here, because so many nodes need more than one machine."""
    def entry(number):
        peers = [(number + step) % count for step in (1, 2, 7, count - 1, count - 2, count - 7)]
        link = {"state": "up", "path": "direct", "address": None, "rtt_ms": 1.0, "loss": 0.0}
        return {
            "node_id": f"peat-mesh-{number}", "is_self": number == 0, "state": "reachable", "since": "2026-01-01T00:00:00Z",
            "unreachable_since": None, "uptime_secs": 9, "version": "0.1.0", "role": "node",
            "links": [{"peer": f"peat-mesh-{peer}", **link} for peer in sorted(set(peers)) if peer != number],
        }

    topology = {"as_of": "2026-01-01T00:00:00Z", "formation": {"known": count, "reachable": count, "unreachable": 0, "left": 0}, "nodes": [entry(n) for n in range(count)]}
    with program(r"  alpha +(http://\S+)", 1, "demo") as [login]:
        page = browser.open(f"{login}&view=files")
        page.route("**/api/v1/topology", lambda route: route.fulfill(json=topology))
        page.get_by_role("link", name="Mesh", exact=True).click()
        expect(page.get_by_role("heading", name=f"{count} nodes")).to_be_visible()
        boxes = [text.bounding_box() for text in page.locator(".node text:not(.note)").all()]
        assert len(boxes) == count
        hidden = sum(
            a["x"] < b["x"] + b["width"] and b["x"] < a["x"] + a["width"] and a["y"] < b["y"] + b["height"] and b["y"] < a["y"] + a["height"]
            for index, a in enumerate(boxes) for b in boxes[:index]
        )
        if hidden:
            browser.problems.append(f"{count} nodes: {hidden} names overlap")
        browser.check(page, f"{count}-nodes")
        browser.close()


def formations(browser):
    for count in (30, 300):
        formation(browser, count)


def main():
    tests = {test.__name__: test for test in (partition, cut, collections, large, formations, lost_phone, people, provider, tables, expiry, members, proxy, fleet, large_fleet)}
    tests.update(schema=schema, schema_form=schema_form, prefix=prefix, erasure=erasure, moves=moves, space=space, groups=groups, enrollment=enrollment, large_group=large_group, sleep=sleep, overview=overview, unready_hub=unready_hub)
    tests.update(console_command=console_command, demo_links=demo_links, fleet_demo_links=fleet_demo_links)
    usual = list(tests)
    tests.update(crowd=crowd)
    options = argparse.ArgumentParser()
    options.add_argument("--pictures", type=Path)
    options.add_argument("--short", action="store_true", help="leave out the long tests")
    options.add_argument("names", nargs="*", help=f"some of: {', '.join(tests)}")
    arguments = options.parse_args()
    if arguments.short:
        usual = [name for name in usual if name not in LONG]
    with sync_playwright() as playwright:
        browser = Browser(playwright, arguments.pictures)
        for name in arguments.names or usual:
            browser.test = name
            problems_count = len(browser.problems)
            with logs_kept_on_failure(f"console-{name}"):
                tests[name](browser)
            if len(browser.problems) > problems_count:
                report_logs(f"console-{name}")
        if browser.problems:
            raise SystemExit("\n".join(browser.problems))
    print("the console works")


main()
