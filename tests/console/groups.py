"""Olga runs a fleet without a visit: she changes a group, enrolls devices from one image, and revokes a stolen one."""

from contextlib import AbstractContextManager

from playwright.sync_api import Locator, Page, expect
from rig import MARKUP, PHONE, Browser, Node, button, field, fill, go, link, node, scan, sees


def row(page: Page, table: str, text: str) -> Locator:
    return page.get_by_role("region", name=table, exact=True).get_by_role("row", name=text)


def device(name: str, hub: Node, line: str) -> AbstractContextManager[Node]:
    return node(name, hub, PEAT_FORMATION_SECRET=line)


def groups(browser: Browser) -> None:
    with node("hub", PEAT_TAKE="orders,sensors,depots") as hub:
        page = browser.open(f"{hub.url}/#token={hub.admin}", expected=["409"])
        link(page, "Groups").click()
        fill(page, {"Name": "trucks", "Own collections": "orders, sensors", "Hubs": hub.as_peer()})
        button(page, "Preview").click()
        button(page, "Create group").click()
        expect(page.get_by_role("heading", name="trucks")).to_be_visible()
        fill(page, {"Name": "truck-7"})
        button(page, "Invite").click()
        expect(page.get_by_role("img", name="Invitation of truck-7")).to_be_visible()
        line = scan(page)
        button(page, "Hide").click()

        with device("truck-7", hub, line):
            expect(row(page, "Devices", "truck-7")).to_contain_text("up to date")
        fill(page, {"Reads (* is all)": "*"})
        button(page, "Preview the change").click()
        sees(page, "This gives 1 device, and any that join the group later, wider permissions: read *")
        fill(page, {"Reads (* is all)": "depots"})
        expect(button(page, "Grant wider permissions")).to_have_count(0)
        # Another admin edits another field meanwhile.
        hub.call("PUT", "/groups/trucks", {"own": ["orders"]})
        button(page, "Preview the change").click()
        expect(row(page, "Difference", "Reads")).to_contain_text("nonedepots")
        browser.check(page, "group-preview")
        assert hub.call("GET", "/groups/trucks")["read"] == []
        button(page, "Grant wider permissions").click()
        sees(page, "The group has been changed")
        expect(field(page, "Own collections")).to_have_value("orders")
        assert hub.call("GET", "/groups/trucks")["read"] == ["depots"]

        fill(page, {"Monthly data budget": "100 mb", "Silence limit": "30m"})
        button(page, "Preview the change").click()
        expect(row(page, "Difference", "Monthly data budget")).to_contain_text("off100MB")
        expect(row(page, "Difference", "Silence limit")).to_contain_text("default30m")
        button(page, "Change group").click()
        expect(field(page, "Monthly data budget")).to_have_value("100MB")

        fill(page, {"Reject former permissions": "sensors"})
        button(page, "Preview the change").click()
        sees(page, "can strand their writes: truck-7")
        expect(button(page, "Change group")).to_be_disabled()
        field(page, "Use force").check()
        browser.check(page, "group-force")
        button(page, "Change group").click()
        sees(page, "Rejected former permissions: sensors")
        # Force does not help here.
        fill(page, {"Writes (* is all)": "logs"})
        button(page, "Preview the change").click()
        sees(page, "does not take logs")
        expect(field(page, "Use force")).to_have_count(0)

        link(page, "All groups").click()
        fill(page, {"Name": "trucks", "Own collections": "sensors"})
        button(page, "Preview").click()
        sees(page, "A group with this name exists")
        expect(button(page, "Create group")).to_have_count(0)
        fill(page, {"Name": "vans"})
        button(page, "Preview").click()
        browser.check(page, "groups")
        button(page, "Create group").click()
        hub.call("POST", "/members/invite", {"name": "truck-8", "own": ["orders"]})
        fill(page, {"Names (* is any text)": "truck-*"})
        button(page, "Preview the devices").click()
        expect(row(page, "Matching devices", "truck-7")).to_contain_text("skipped")
        browser.check(page, "group-add")
        button(page, "Add 1 device").click()
        sees(page, "Added 1 device. Skipped: 1.")
        fill(page, {"Names (* is any text)": "truck-7"})
        field(page, "From").select_option("trucks")
        button(page, "Preview the devices").click()
        button(page, "Add 1 device").click()
        sees(page, "2 devices, 2 outdated")

        link(page, "Fleet").click()
        expect(row(page, "Devices", "truck-7").get_by_role("cell")).to_contain_text(["vans", "missing a change"])
        link(page, "truck-7").click()
        sees(page, "it gets the present settings of its group")
        link(page, "vans").click()
        expect(page.get_by_role("heading", name="vans")).to_be_visible()
        browser.close()


def sleep(browser: Browser) -> None:
    with node("hub") as hub:
        hub.call("PUT", "/groups/meters", {"own": ["readings"], "peers": [hub.as_peer()]})
        line = hub.call("POST", "/members/invite", {"name": "meter-1", "group": "meters"})["invitation"]
        page = browser.open(f"{hub.url}/#token={hub.admin}")
        link(page, "Groups").click()
        link(page, "meters").click()
        fill(page, {"Sync interval": "15m"})
        button(page, "Preview the change").click()
        expect(row(page, "Difference", "Sync interval")).to_contain_text("off15m")
        button(page, "Change group").click()
        sees(page, "The group has been changed")
        with device("meter-1", hub, line):
            link(page, "Fleet").click()
            expect(row(page, "Devices", "meter-1")).to_contain_text("asleepdue")
        browser.close()


def enrollment(browser: Browser) -> None:
    with node("hub") as hub:
        hub.call("PUT", "/groups/trucks", {"own": ["orders"], "peers": [hub.as_peer()]})
        member = hub.call("POST", "/members/invite", {"name": "truck-7", "group": "trucks"})["key"]
        page = browser.open(f"{hub.url}/#token={hub.admin}")
        link(page, "Groups").click()
        link(page, "trucks").click()
        button(page, "Create line").click()
        line = page.get_by_role("group", name="Enrollment line").locator("code").inner_text()

        with device("truck-1", hub, line), device("truck-2", hub, line), device("truck-7", hub, line):
            expect(row(page, "Pending devices", "truck-7")).to_contain_text("another device has this name")
            expect(button(page, "Approve")).to_have_count(3)
            browser.check(page, "pending")
            button(page, "Approve 2 devices without an objection").click()
            sees(page, "3 devices")
            assert [one["name"] for one in hub.call("GET", "/members/pending")["devices"]] == ["truck-7"]

            # The pending device claims the name of a member, which must keep its key.
            link(page, "Fleet").click()
            row(page, "Devices", "pending").get_by_role("link", name="truck-7").click()
            sees(page, "Be careful: another device has this name")
            button(page, "Reject").click()
            browser.check(page, "reject")
            button(page, "Revoke it, and keep the line").click()
            sees(page, "stays valid")
            trucks = hub.call("GET", "/groups/trucks")
            assert member in [one["key"] for one in trucks["devices"]] and not trucks["enrollments"][0]["revoked"]

        link(page, "Members").click()
        row(page, "Members", "truck-1").get_by_role("button", name="Revoke").click()
        browser.check(page, "revoke-enrolled")
        button(page, "Revoke it and its line").click()
        expect(page.get_by_role("group", name="Revocation of truck-1")).to_contain_text(["revoked:", "revoked:"])
        expect(page.get_by_role("region", name="Latest devices")).to_contain_text("truck-2")
        browser.check(page, "revoked-line")

        go(page, "groups/trucks")
        with device("truck-3", hub, line):
            expect(row(page, "Pending devices", "truck-3")).to_contain_text("its enrollment line is revoked")
            button(page, "Approve").click()
            expect(row(page, "Devices", "truck-3")).to_be_visible()
        field(page, "Devices join").select_option("max")
        fill(page, {"Device limit": "20"})
        button(page, "Create line").click()
        sees(page, "admits up to 20")
        button(page, "Revoke the line").click()
        expect(row(page, "Enrollment lines", "revoked")).to_have_count(2)
        browser.close()


def large_group(browser: Browser) -> None:
    """The answers of the node are made here, because so many devices need more than one machine."""
    devices = [{"name": f"truck-{n}", "key": f"{n:04}" * 16} for n in range(4096)]
    asks = {"group": "trucks", "reason": "used_up", "objection": MARKUP, "pending_secs": 90, "last_asked_secs": 9}
    pending = [{**one, **asks} for one in devices]
    with node("hub") as hub:
        hub.call("PUT", "/groups/trucks", {"own": ["orders"], "peers": [hub.as_peer()]})
        group = {**hub.call("GET", "/groups/trucks"), "count": len(devices), "devices": devices}
        page = browser.open(f"{hub.url}/#token={hub.admin}", **PHONE)
        page.route("**/api/v1/groups/trucks", lambda route: route.fulfill(json=group))
        page.route("**/api/v1/members/pending", lambda route: route.fulfill(json={"devices": pending}))
        link(page, "Groups").click()
        link(page, "trucks").click()
        expect(page.get_by_text("The first 10 of 4,096")).to_have_count(2)
        fill(page, {"Find a pending device": "truck-4095"})
        expect(row(page, "Pending devices", "truck-")).to_contain_text(MARKUP)
        browser.check(page, "large-group")
        browser.close()
