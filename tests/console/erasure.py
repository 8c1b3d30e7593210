"""An admin erases a password and a customer, sets a retention, and drops a collection."""

from playwright.sync_api import expect
from rig import Browser, button, fill, go, node, sees


def erasure(browser: Browser) -> None:
    with node("office") as office:
        for key, note in [("a", "hunter2"), ("a", "clean"), ("b", "other")]:
            office.call("PUT", f"/documents/people/{key}", {"note": note})
        page = browser.open(f"{office.url}/#token={office.admin}", expected=["404"])
        sees(page, "office")
        go(page, "documents/people/a")
        page.get_by_role("tab", name="History").click()
        expect(button(page, "View")).to_have_count(2)
        button(page, "Erase earlier versions").click()
        expect(button(page, "View")).to_have_count(1)
        assert office.document("people/a") == {"note": "clean"}
        browser.check(page, "erase")
        button(page, "Erase document").click()
        sees(page, "The document is erased.")
        assert office.call("GET", "/documents/people/a/history")["changes"] == []

        go(page, "documents/people")
        button(page, "Retention").click()
        fill(page, {"Purge the history of deleted documents after": "30 d"})
        browser.check(page, "retention")
        button(page, "Save").click()
        expect(button(page, "Save")).to_have_count(0)
        assert office.call("GET", "/retention/people")["purge_after"] == "30d"

        button(page, "Drop").click()
        expect(button(page, "Erase all documents")).to_have_count(0)
        fill(page, {"To confirm, type its name": "people"})
        button(page, "Erase all documents").click()
        sees(page, "Erased 1 document.")
        browser.check(page, "drop")
        browser.close()
