"""Olga sets a schema, and creates documents for a truck."""

import json
import re

from playwright.sync_api import expect
from rig import MARKUP, Browser, button, field, fill, go, link, node, sees, upload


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


def schema_form(browser: Browser) -> None:
    """Olga gets a warning. Anna, who is no admin, gets its fields, replaced values, and a preview that knows it."""
    with node("hub") as hub:
        page = browser.open(f"{hub.url}/#token={hub.admin}")
        link(page, "Documents").click()
        go(page, "documents/orders")
        button(page, "Schema").click()
        place = {"type": "object", "required": ["zip"], "properties": {"zip": {"type": "string"}, "note": {}}}
        fields = {
            "to": {"type": "string"},
            "qty": {"type": "integer"},
            "state": {"enum": ["open", "done"]},
            "place": place,
            MARKUP: {},
        }
        fill(page, {"JSON Schema": json.dumps({"required": ["to"], "properties": fields, "requierd": []})})
        button(page, "Save schema").click()
        sees(page, "not JSON Schema keywords, so they check nothing: /requierd")

        token = hub.call("POST", "/tokens", {"name": "anna", "rights": "read=orders write=orders"})["token"]
        page = browser.open(f"{hub.url}/#token={token}")
        link(page, "Documents").click()
        go(page, "documents/orders")
        button(page, "New document").click()
        expect(button(page, f"+ {MARKUP}")).to_be_visible()
        for title in ("to (required)", "qty", "state", "place"):
            button(page, f"+ {title}").click()
        fill(page, {"Id": "1", "to": "Ulm", "qty": "3", "place zip": "01067"})
        field(page, "state").select_option(label="done")
        browser.check(page, "schema-form")
        button(page, "Create").click()
        expect(page.locator("h1")).to_have_text("1")
        assert hub.document("orders/1") == {"to": "Ulm", "qty": 3, "state": "done", "place": {"zip": "01067"}}

        first = hub.call("GET", "/documents/orders/1")
        hub.call("PUT", "/documents/orders/1", first["document"] | {"to": MARKUP})
        # This edit is concurrent to the one before.
        hub.call("PUT", f"/documents/orders/1?based_on={first['version']}", first["document"] | {"qty": 4})
        hub.call("PUT", "/documents/orders/1", {"to": "Rome", "qty": 5, "place": {"zip": "10115"}})
        page.get_by_role("tab", name="History").click()
        replaced = page.locator(".replaced")
        expect(replaced).to_have_count(6)
        wanted = [
            f"to: Ulm → {MARKUP}",
            "qty: 3 → 4",
            f"to: {MARKUP} → Rome",
            "qty: 4 → 5",
            "place.zip: 01067 → 10115",
            "state: done → removed",
        ]
        assert sorted(replaced.all_inner_texts()) == sorted(wanted), replaced.all_inner_texts()
        browser.check(page, "replaced")

        go(page, "documents/orders")
        button(page, "Import").click()
        upload(page, "Choose a file", "orders.csv", b"id,to,qty\n2,10115,1\n3,80331,many\n")
        sees(page, "/qty: must be of type integer")
        button(page, "Import 1 row").click()
        sees(page, "Imported 1 document.")
        assert hub.document("orders/2") == {"to": "10115", "qty": 1}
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
