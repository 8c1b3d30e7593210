"""A dispatcher moves an order, uses the work that came late, and learns the other id after an erasure."""

from playwright.sync_api import expect
from rig import Browser, button, fill, go, link, node, sees


def moves(browser: Browser) -> None:
    with node("office") as office:
        office.call("PUT", "/documents/orders/van-1:7", {"customer": "Dairy"})
        page = browser.open(f"{office.url}/#token={office.admin}", expected=["404"])
        sees(page, "office")
        go(page, "documents/orders/van-1:7")
        button(page, "Move").click()
        fill(page, {"New id": "van-2:7"})
        browser.check(page, "move")
        button(page, "Move the document").click()
        expect(page.get_by_role("heading", name="van-2:7")).to_be_visible()

        office.call("PUT", "/documents/orders/van-1:7", {**office.document("orders/van-1:7"), "note": "gas leak"})
        go(page, "conflicts")
        sees(page, "Late work for van-1:7")
        browser.check(page, "late-work")
        button(page, "Apply this").click()
        sees(page, "Resolved.")
        assert office.document("orders/van-2:7") == {"customer": "Dairy", "note": "gas leak"}

        go(page, "documents/orders")
        expect(link(page.get_by_role("row", name="van-1:7 moved to"), "van-2:7")).to_be_visible()
        go(page, "documents/orders/van-1:7")
        sees(page, "This document has moved to")
        page.get_by_role("tab", name="History").click()
        button(page, "Erase document").click()
        sees(page, "these ids have its content, too: van-2:7")
        browser.close()
