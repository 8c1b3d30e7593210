"""Olga invites leaves, and watches the fleet."""

from playwright.sync_api import expect

from rig import button, field, fill, link, node, scan, sees

DEVICE_POLL_MS = 3000


def fleet(browser):
    """A hub with a leaf that runs, a leaf that has never connected, and a device of the mesh."""
    with node("hub") as hub:
        page = browser.open(f"{hub.url}/#token={hub.admin}")
        mesh = link(page, "Mesh").element_handle()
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
        # The menu of a hub has another order. A link that someone is about to use must still lead to the same view.
        expect(link(page, "Overview")).to_be_visible()
        assert mesh.get_attribute("href") == "#/mesh"
        with node("truck-7", hub, PEAT_FORMATION_SECRET=scan(page)) as truck:
            link(page, "Fleet").click()
            sees(page, "2 devices: 1 in sync, 1 invited")
            expect(page.get_by_role("row", name="truck-7").get_by_role("cell")).to_contain_text(["truck-7", "in sync"])
            expect(page.get_by_role("row", name="truck-8").get_by_role("cell")).to_contain_text(["invited", "never"])
            browser.check(page, "fleet")
            names = page.locator("tbody td.name > a")
            button(page, "device ↑").click()
            expect(names).to_have_text(["truck-8", "truck-7"])
            link(page, "More columns").click()
            expect(button(page, "hub")).to_be_visible()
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
            expect(page.locator("tbody td:first-child")).to_have_text(["truck-8"])
            browser.check(page, "delivery")

            link(page, "Mesh").click()
            sees(page, "This node is the only hub of its fleet")
            sees(page, "2 devices: 1 in sync")
            at_leaf = browser.open(f"{truck.url}/#token={hub.admin}")
            for one, heading in [(page, "1 node"), (at_leaf, "2 nodes")]:
                expect(one.get_by_role("heading", name=heading, exact=True)).to_be_visible()
                expect(one.locator(".behind, .problem, .notice")).to_have_count(0)
            expect(at_leaf.locator(".link text")).to_contain_text("ms")
            expect(link(at_leaf, "fleet")).to_have_count(0)

            spare = hub.call("POST", "/members/invite", {"name": "truck-7", "own": ["orders"]})["key"]
            hub.call("POST", "/members/invite", {"name": "truck-7", "own": ["parts"]})
            link(page, "Fleet").click()
            page.get_by_role("row", name="in sync").get_by_role("link", name="truck-7").click()
            expect(page.get_by_role("heading", name="truck-7")).to_be_visible()
            expect(page.get_by_role("region", name="Last connections")).to_contain_text("✓ connected")
            sees(page, "maps, orders/truck-7")
            expect(page.locator("section", has_text="Data usage")).to_contain_text("received")
            browser.check(page, "device")
            for doc in ["truck-7:1", "truck-8:1"]:
                hub.call("PUT", f"/documents/orders/{doc}", {})
            link(page, "orders/truck-7").first.click()
            expect(page.get_by_role("region", name="Documents of orders").locator("tbody tr")).to_have_text(["truck-7:1"])
            page.go_back()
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
