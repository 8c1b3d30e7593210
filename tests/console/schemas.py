"""Olga sets a schema, and creates documents for a truck."""

import re

from playwright.sync_api import expect
from rig import MARKUP, Browser, button, field, fill, go, link, node, sees


def schema(browser: Browser) -> None:
    """The page lists a stored document that does not fit, and shows why a new one is refused."""
    with node("hub") as hub:
        hub.fill("orders", {"1": {"to": "Ulm"}, "2": {"to": "Ulm", MARKUP: 1}})
        page = browser.open(f"{hub.url}/#token={hub.admin}", expected=("400", "422"))
        link(page, "Documents").click()
        go(page, "documents/orders")
        button(page, "Schema").click()
        fill(page, {"JSON Schema": '{"type": "thing"}'})
        button(page, "Save schema").click()
        sees(page, "the schema is not valid: /type")
        fill(page, {"JSON Schema": '{"required": ["to"], "properties": {"to": {}}, "additionalProperties": false}'})
        button(page, "Save schema").click()
        button(page, "Check documents").click()
        sees(page, "Checked 2 documents, 1 with violations.")
        sees(page, f"/{MARKUP} is not allowed")
        browser.check(page, "schema")
        button(page, "New document").click()
        button(page, "Create").click()
        sees(page, "/to: is required")
        button(page, "Schema").click()
        button(page, "Delete schema").click()
        expect(field(page, "JSON Schema")).to_have_value("")
        browser.close()


def prefix(browser: Browser) -> None:
    """A hub suggests the prefixes of its devices, and a leaf offers only those that it may write."""
    with node("hub") as hub:
        parts = ["orders/north", "orders/truck-7"]
        invited = hub.call("POST", "/members/invite", {"name": "truck-7", "read": parts, "write": parts})
        with node("truck-7", hub, PEAT_FORMATION_SECRET=invited["invitation"]) as truck:
            for at in (hub, truck):
                page = browser.open(f"{at.url}/#token={hub.admin}")
                link(page, "Documents").click()
                go(page, "documents/orders")
                button(page, "New document").click()
                expect(page.locator("option[value='north'], option[value='truck-7']")).to_have_count(2)
                if at is hub:
                    fill(page, {"Prefix": "truck-7", "Id": "17"})
                else:
                    field(page, "Prefix").select_option("truck-7")
                browser.check(page, "prefix")
                button(page, "Create").click()
                expect(page.locator("h1")).to_have_text("truck-7:17" if at is hub else re.compile("^truck-7:.{9}"))
            browser.close()
