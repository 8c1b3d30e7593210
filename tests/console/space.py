"""An operator learns that a node fills up, and what fills it."""

from playwright.sync_api import expect
from rig import Browser, link, node, sees


def space(browser: Browser) -> None:
    with node("hub", PEAT_STORE_MAX_BYTES="16MB") as hub:
        hub.call("PUT", "/collections/logs", {"history": "latest"})
        count = 0
        while not any(one["warning"] for one in hub.call("GET", "/space")["resources"] if one["name"] == "store"):
            count += 1
            hub.call("PUT", f"/documents/logs/{count}", {"text": "x" * 200_000})
        page = browser.open(f"{hub.url}/#token={hub.admin}")
        sees(page, "raise PEAT_STORE_MAX_BYTES, or keep less in logs")
        link(page, "Running out of space").last.click()
        sizes = page.get_by_role("region", name="Sizes of the collections")
        expect(sizes.get_by_role("cell")).to_contain_text(["logs", str(count), "MB"])
        browser.check(page, "space")
        browser.close()
