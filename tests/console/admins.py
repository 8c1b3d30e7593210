"""Olga is an admin. She imports tables, lets documents expire, and invites and revokes a vehicle."""

import io
import json
import shutil

import openpyxl
from playwright.sync_api import expect

from rig import MARKUP, PHONE, button, caddy, field, fill, go, link, node, save, scan, sees, upload

CSV = f"Teileliste\r\n\r\nNr;Code;Name;Preis;Lager\r\n0001;A1;Tür;1,50;7\r\n0002;A2;=1+1;20,25;8\r\n0003;A3;{MARKUP};3,00;9\r\n"


def workbook():
    book, content = openpyxl.Workbook(), io.BytesIO()
    for sheet, rows in [(book.active, [["id", "year"], ["old", 2020]]), (book.create_sheet("Stock"), [["id", "count"], ["bolt", 5], ["nut", 6]])]:
        for row in rows:
            sheet.append(row)
    book.save(content)
    return content.getvalue()


def tables(browser):
    with node("office") as office:
        page = browser.open(f"{office.url}/#token={office.admin}")
        link(page, "Documents").click()
        fill(page, {"Name": "parts"})
        button(page, "Create collection").click()
        button(page, "Import").click()

        def confirm(rows):
            button(page, f"Import {rows}").click()
            sees(page, f"Imported {rows.replace('row', 'document')}.")

        upload(page, "Choose a file", "Teile.csv", CSV.encode("cp1252"))
        expect(field(page, "Type of Nr")).to_have_value("text")
        expect(field(page, "Type of Preis")).to_have_value("number")
        sees(page, MARKUP)
        field(page, "Type of Lager").select_option("text")
        field(page, "Id of the documents").select_option("Code")
        sees(page, "First ids: A1, A2, A3")
        assert office.call("GET", "/documents/parts")["documents"] == []
        browser.check(page, "import")
        page.set_viewport_size(PHONE["viewport"])
        browser.check(page, "import-phone")
        confirm("3 rows")
        assert office.document("parts/A1") == {"Nr": "0001", "Code": "A1", "Name": "Tür", "Preis": 1.5, "Lager": "7"}
        expect(page.get_by_role("cell", name="=1+1")).to_be_visible()

        upload(page, "Choose a file", "weights.csv", b"id;kg\nbeam;1.234\n")
        expect(button(page, "Import 1 row")).to_be_disabled()
        field(page, "Numbers").select_option("1.234,5")
        confirm("1 row")
        assert office.document("parts/beam")["kg"] == 1234

        upload(page, "Choose a file", "depths.csv", b"id,m\nwell,4\npit,NA\n")
        field(page, "Missing values").fill("NA")
        expect(field(page, "Type of m")).to_have_value("number")
        confirm("2 rows")
        assert office.document("parts/pit") == {}

        upload(page, "Choose a file", "stock.xlsx", workbook())
        field(page, "Sheet").select_option("Stock")
        confirm("2 rows")
        assert office.document("parts/nut")["count"] == 6

        feature = {"type": "Feature", "id": "shed", "properties": {"Name": "Shed"}, "geometry": {"type": "Point", "coordinates": [8.5, 50]}}
        upload(page, "Choose a file", "sites.geojson", json.dumps({"type": "FeatureCollection", "features": [feature]}).encode())
        confirm("1 row")
        expect(link(field(page, "Map of the documents"), "shed")).to_be_visible()

        fill(page, {"Words or a filter": "tur"})
        button(page, "Search").click()
        sees(page, "1 match")
        with page.expect_download() as download:
            link(page, "Export CSV").click()
        header, row = download.value.path().read_text("utf-8-sig").splitlines()
        assert download.value.suggested_filename == "parts.csv" and "Preis" in header and "Tür" in row and "0001" in row
        browser.close()


def expiry(browser):
    with node("office") as office:
        page = browser.open(f"{office.url}/#token={office.admin}", expected=["404"])
        link(page, "Documents").click()
        field(page, "Keeps (cannot change)").select_option("latest")
        fill(page, {"Name": "positions", "Documents expire after": "1h"})
        browser.check(page, "new-collection")
        button(page, "Create collection").click()
        sees(page, "Documents expire 1h after their last write")
        assert office.call("GET", "/collections/positions")["history"] == "latest"
        button(page, "Expiry").click()
        fill(page, {"Documents expire after": ""})
        save(page)
        expect(page.get_by_text("Documents expire 1h")).to_have_count(0)

        written = office.call("PUT", "/documents/positions/t7?expires_at=2090-01-01T11:00:00Z", {"speed": 1})
        link(page, "t7").click()
        sees(page, "Expires 1 Jan 2090, 12:00:00")
        fill(page, {"speed": "2"})
        save(page)
        stored = office.call("GET", "/documents/positions/t7")
        assert (stored["document"], stored["expires_at"]) == ({"speed": 2}, written["expires_at"])
        page.get_by_role("tab", name="JSON").click()
        assert json.loads(page.get_by_role("textbox").input_value()) == {"speed": 2}
        page.get_by_role("tab", name="History").click()
        sees(page, "olga on office")
        office.call("PUT", "/documents/positions/t7?ttl=1s", {"speed": 3})
        sees(page, "This document has expired")

        go(page, "documents/positions")
        button(page, "New document").click()
        fill(page, {"Id": "t8", "Expires after": "10m"})
        button(page, "Create").click()
        expect(page.get_by_role("heading", name="t8")).to_be_visible()
        assert "expires_at" in office.call("GET", "/documents/positions/t8")
        browser.close()


def members(browser):
    with node("office") as office:
        page = browser.open(f"{office.url}/#token={office.admin}", **PHONE)
        link(page, "Members").click()
        fill(page, {"Name": "vehicle-7", "Reads (* is all)": "maps", "Writes (* is all)": "tracks"})
        button(page, "Invite").click()
        with node("vehicle-7", office, PEAT_FORMATION_SECRET=scan(page)):
            row = page.get_by_role("row", name="vehicle-7")
            expect(row.get_by_role("cell")).to_contain_text(["invited", "✓ connected", "maps", "tracks"])
            browser.check(page, "members")
            # The office has the secret, so only the vehicle has this button.
            button(page, "Revoke").click()
            sees(page, "vehicle-7 is revoked")
            expect(row.get_by_role("cell")).to_contain_text(["revoked", "not connected"])
            assert office.call("GET", "/sync")["connected"] == 0
        browser.close()


def proxy(browser):
    """The console works under a sub-path, and does not take the answers of a proxy for those of the node."""
    if not shutil.which("caddy"):
        print("skipped: the console behind a proxy, because there is no Caddy")
        return
    with node("office") as office, caddy(office) as url:
        page = browser.open(f"{url}#token={office.admin}", expected=["404", "413"])
        sees(page, "Log out olga")
        page.on("request", lambda request: request.url.startswith((url, "blob:", "data:")) or browser.problems.append(request.url))
        office.fill("parts", {"a": {"name": "bolt"}})
        for path in ("/console", "/console/", "/"):
            page.goto(f"{url}{path}#/documents/parts")
            sees(page, "bolt")
        office.fill("parts", {"b": {"name": "washer"}})
        sees(page, "washer")
        sees(page, f"{url}/api/v1/")

        with page.expect_download() as download:
            link(page, "Export CSV").click()
        assert download.value.path().read_text("utf-8-sig").splitlines()[1:] == ["a,bolt", "b,washer"]
        page.route("**/export?*", lambda route: route.fulfill(content_type="text/csv", headers={"peat-end": "mark"}, body="id\r\n"))
        link(page, "Export CSV").click()
        sees(page, "was cut off")

        for status in (404, 200):
            page.route(f"**/api/v1/documents/parts/{status}", lambda route: route.fulfill(status=status, content_type="text/html", body="Log in"))
            go(page, f"documents/parts/{status}")
            sees(page, f"unavailable: a proxy or another server answered with status {status}")

        go(page, "files")
        upload(page, "Add files", "note.txt", b"hello")
        with page.expect_download() as download:
            link(page, "note.txt").click()
        assert download.value.path().read_bytes() == b"hello"
        page.route("**/api/v1/blobs", lambda route: route.fulfill(status=413, body="Too large"))
        upload(page, "Add files", "large.txt", b"more")
        sees(page, "refused the request as too large")

        link(page, "API").click()
        page.get_by_text("/api/v1/health", exact=True).click()
        sees(page, f"{url}/api/v1/health")
        browser.close()
