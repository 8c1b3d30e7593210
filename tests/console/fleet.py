"""Olga invites leaves, and watches the fleet."""

from urllib.parse import parse_qsl, urlsplit

from playwright.sync_api import expect

from rig import MARKUP, PHONE, button, field, fill, link, node, scan, sees

DEVICES = 5_000
DEVICE_POLL_MS = 3000


def fleet(browser):
    """A hub with a leaf that runs, a leaf that has never connected, and a device of the mesh."""
    with node("hub") as hub:
        page = browser.open(f"{hub.url}/#token={hub.admin}")
        link(page, "Members").click()
        for name, layout, membership in [("convoy-1", "mesh", "invited"), ("truck-8", "leaf", "invited, leaf"), ("truck-7", "", "invited, leaf")]:
            fill(page, {"Name": name, "Own collections": "orders", "Reads (* is all)": "maps"})
            expect(field(page, "Writes (* is all)")).to_have_value("")
            field(page, "Connects as").select_option(layout)
            button(page, "Invite").click()
            cells = page.get_by_role("row", name=name).get_by_role("cell")
            expect(cells).to_contain_text([name, membership, f"orders/{name}", f"orders/{name}"])
            expect(cells.nth(2)).to_have_text(membership)
        expect(page.get_by_role("img", name="Invitation of truck-7")).to_be_visible()
        with node("truck-7", hub, PEAT_FORMATION_SECRET=scan(page)) as truck:
            link(page, "Fleet").click()
            sees(page, "2 devices, 1 connected, 1 in sync")
            expect(page.get_by_role("row", name="truck-7").get_by_role("cell")).to_contain_text(["✓ connected", "hub", "✓ yes"])
            expect(page.get_by_role("row", name="truck-8").get_by_role("cell")).to_contain_text(["off", "never"])
            browser.check(page, "fleet")
            names = page.locator("tbody td:first-child")
            button(page, "device ↑").click()
            expect(names).to_have_text(["truck-8", "truck-7"])
            # The node must know the field of each column.
            for head in page.locator("th button").all()[1:]:
                with page.expect_response("**/api/v1/fleet?*") as answer:
                    head.click()
                assert answer.value.ok, answer.value.text()
            fill(page, {"Find a device": "CK-8"})
            expect(names).to_have_text(["truck-8"])

            hub.call("PUT", "/documents/maps/north", {})
            page.goto(f"{hub.url}/#/documents/maps/north")
            page.get_by_text("Delivered to 1 of 2 devices, 1 unknown").click()
            expect(page.get_by_role("row", name="truck-7")).to_contain_text("✓ delivered")
            field(page, "Show").select_option("unknown")
            expect(names).to_have_text(["truck-8"])
            browser.check(page, "delivery")

            link(page, "Mesh").click()
            sees(page, "This node is the only hub of its fleet")
            sees(page, "2 devices, 1 connected")
            at_leaf = browser.open(f"{truck.url}/#token={hub.admin}")
            for one, heading in [(page, "1 node"), (at_leaf, "2 nodes")]:
                expect(one.get_by_role("heading", name=heading, exact=True)).to_be_visible()
                expect(one.locator(".behind, .problem, .notice")).to_have_count(0)
            expect(at_leaf.locator(".link text")).to_contain_text("ms")
            expect(link(at_leaf, "fleet")).to_have_count(0)

            spare = hub.call("POST", "/members/invite", {"name": "truck-7", "own": ["orders"]})["key"]
            hub.call("POST", "/members/invite", {"name": "truck-7", "own": ["parts"]})
            link(page, "Fleet").click()
            page.get_by_role("row", name="✓ connected").get_by_role("link").click()
            expect(page.get_by_role("heading", name="truck-7")).to_be_visible()
            expect(page.get_by_role("region", name="Last connections")).to_contain_text("✓ connected")
            sees(page, "maps, orders/truck-7")
            browser.check(page, "device")
            link(page, spare[:10]).click()
            sees(page, "Another key of this name has connected later")

            def answer_after_next_poll(route):
                response = route.fetch()
                page.wait_for_timeout(DEVICE_POLL_MS + 500)
                route.fulfill(response=response)

            # The key has lost its page before the answer arrives, so a request for that page would fail.
            page.route("**/api/v1/members/revoke", answer_after_next_poll, times=1)
            button(page, "Only this key").click()
            sees(page, "Not locked out: it can still connect with key")
            link(page, "Members").click()
            page.get_by_role("row", name="parts/truck-7").get_by_role("button", name="Revoke").click()
            sees(page, "truck-7 is revoked")
            expect(page.get_by_role("group", name="Revocation of truck-7").first).to_contain_text("revoked:")
            assert [one["name"] for one in hub.call("GET", "/fleet")["devices"]] == ["truck-8"]
            browser.close()


def large_fleet(browser):
    """The answers of the node are made here, because so many devices need more than one machine."""
    devices = [
        {
            "name": f"truck-{n}", "key": f"{n:04}" * 16, "hub": "hub", "connected": n % 2 == 0, "in_sync": n % 4 == 0,
            "last_contact_secs": n, "last_in_sync_secs": n, "waiting": n % 4, "bytes_sent": 1000 * n, "bytes_received": n,
            "version": MARKUP, "clock_ahead_secs": -n,
        }
        for n in range(DEVICES)
    ]
    members = [{"name": one["name"], "key": one["key"], "kind": "invited", "leaf": True, "read": ["maps"], "write": [], "reachable": False} for one in devices]

    def answer(route):
        asked = dict(parse_qsl(urlsplit(route.request.url).query))
        matches = [one for one in devices if asked.get("search", "") in one["name"]]
        counts = {"count": DEVICES, "connected": DEVICES // 2, "in_sync": DEVICES // 4, "matches": len(matches)}
        route.fulfill(json={**counts, "devices": matches[: int(asked["limit"])]})

    with node("hub") as hub:
        page = browser.open(f"{hub.url}/#token={hub.admin}", **PHONE)
        page.route("**/api/v1/fleet?*", answer)
        page.route("**/api/v1/members", lambda route: route.fulfill(json={"can_sign": True, "members": members}))
        rows = page.locator("tbody tr")
        for view, label, count, text in [("Fleet", "Find a device", 100, MARKUP), ("Members", "Find a member", 25, "invited, leaf")]:
            link(page, view).click()
            sees(page, f"The first {count} of 5,000")
            button(page, "Show more").click()
            expect(rows).to_have_count(2 * count)
            expect(page.locator("main :is(.behind, .problem, img)")).to_have_count(0)
            fill(page, {label: "truck-4999"})
            expect(rows).to_have_count(1)
            expect(rows).to_contain_text(text)
            browser.check(page, f"large-{view.lower()}")
        browser.close()
