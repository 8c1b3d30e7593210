"""Anna is no admin. She uses the console on a phone, at a node that serves an application at `/`."""

import base64
import io
import json
import re
import subprocess
import tempfile
import time
from pathlib import Path

from PIL import Image
from playwright.sync_api import expect

from rig import MARKUP, PHONE, button, field, fill, go, link, node, save, scan, sees, upload

RULE = {"read": "!has(doc.secret)", "write": "'driver' in auth.roles && new.driver == auth.name && (!has(doc) || doc.driver == auth.name)"}
ORDER = {
    "driver": "anna", "note": "two\nlines", "code": "0001", "serial": 9007199254740993, "crates": {"$counter": 2}, "day": "2026-07-01",
    "due": {"$timestamp": "2026-07-01T10:00:00.000Z"}, "place": {"type": "Point", "coordinates": [8.5, 50.1, 111]},
}


def photo(width):
    content = io.BytesIO()
    Image.radial_gradient("L").resize((width, 200)).save(content, "PNG")
    return content.getvalue()


def login(browser, office):
    admin = browser.open(f"{office.url}/console#token={office.admin}")
    link(admin, "Access").click()
    tokens = admin.get_by_role("region", name="Tokens", exact=True)
    fill(tokens, {"Name": "anna", "Reads": "orders, wells, files", "Writes": "orders files", "Roles": "driver, night"})
    button(admin, "Create token").click()
    expect(admin.get_by_role("row", name="anna")).to_contain_text("driver, night")
    scanned = scan(admin)
    browser.check(admin, "access")
    admin.close()

    place = {"geolocation": {"latitude": 48.25, "longitude": 11.5}, "permissions": ["geolocation"]}
    page = browser.open(f"{office.url}/console/", expected=["401"], **PHONE, **place)
    sees(page, "Scan your QR code")
    expect(page.get_by_text("token create")).to_be_hidden()
    browser.check(page, "login")
    for text, result in [("wrong", "This login does not work"), (f' "{scanned}" ', "Log out anna")]:
        fill(page, {"Login link or token": text})
        button(page, "Log in").click()
        sees(page, result)
    button(page, "Log out anna").click()
    sees(page, "Scan your QR code")
    page.goto(scanned)
    expect(page.get_by_role("navigation", name="Views").get_by_role("link")).to_have_text(["Documents", "Files", "Conflicts", "Nodes"])
    assert "token" not in page.url and page.context.cookies()[0]["expires"] > time.time()
    return page


def vehicles(browser, office, page):
    link(page, "Nodes").click()
    with node("vehicle-7", office):
        expect(page.get_by_role("row", name="vehicle-7")).to_contain_text("✓ connected")
        sees(page, "1 of 1 connected")
        browser.check(page, "nodes")
    expect(page.get_by_role("row", name="vehicle-7")).to_contain_text("✗")


def rights(_browser, office, page):
    go(page, "documents/orders/2")
    for text in ["Read only", "1 Jul 2026, 12:00:00", "50.1000° N, 8.5000° E", "9007199254740993", MARKUP]:
        sees(page, text)
    expect(page.locator("main").locator("input, textarea, img, .command")).to_have_count(0)
    expect(button(page, "Delete")).to_have_count(0)
    link(page, "← orders").click()
    sees(page, "2 documents")
    button(page, "New document").click()
    button(page, "+ driver").click()
    fill(page, {"Id": "4", "driver": "anna"})
    button(page, "Create").click()
    expect(page.get_by_role("heading", name="4")).to_be_visible()
    assert office.document("orders/4") == {"driver": "anna"}


def values(browser, office, page):
    go(page, "documents/orders/1")
    expect(field(page, "due")).to_have_value(re.compile("2026-07-01T12:00"))
    expect(button(page, "Delete")).to_have_count(0)
    fill(page, {"due": "2026-12-24T18:30", "day": "2026-12-24", "code": "0002", "crates": "3"})
    field(page, "Map of place").tap(position={"x": 30, "y": 30})
    expect(field(page, "place latitude")).to_have_value(re.compile(r"^5[1-9]\."))
    button(page, "Use my position").click()
    expect(field(page, "place latitude")).to_have_value("48.25")
    field(page, "place longitude").clear()
    field(page, "place longitude").press_sequentially("-0.05")
    fill(page, {"New field": "photo"})
    field(page, "Field type").select_option("Photo or file")
    upload(page, "Add field", "Tür.png", photo(300), "image/png")
    expect(page.get_by_alt_text("Preview of Tür.png")).to_have_js_property("naturalWidth", 300)
    # Another person edits at the same time.
    office.call("PUT", "/documents/orders/1", {**ORDER, "note": "urgent", "crates": {"$counter": 12}})
    sees(page, "While you edited crates")
    browser.check(page, "form")
    save(page)
    stored = office.document("orders/1")
    assert stored.pop("photo")["name"] == "Tür.png"
    assert stored == {
        **ORDER, "note": "urgent", "code": "0002", "crates": {"$counter": 13}, "day": "2026-12-24",
        "due": {"$timestamp": "2026-12-24T17:30:00.000Z"}, "place": {"type": "Point", "coordinates": [-0.05, 48.25, 111]},
    }, stored
    upload(page, "Replace photo", "gate.png", photo(320), "image/png")
    save(page)
    page.get_by_role("tab", name="History").click()
    sees(page, "anna on office changed photo")
    sees(page, "olga on office changed crates, note")


def files(browser, _office, page):
    link(page, "Files").click()
    expect(page.get_by_alt_text("Preview of gate.png")).to_have_js_property("naturalWidth", 320)
    upload(page, "Add files", "<b>list.html", MARKUP.encode(), "text/html")
    button(page, "Preview").click()
    sees(page, MARKUP)
    expect(link(page, "<b>list.html")).to_be_visible()
    browser.check(page, "files")
    fill(page, {"Name of a file": "GATE"})
    expect(page.get_by_role("listitem")).to_have_count(1)
    with page.expect_download() as download:
        link(page, "gate.png").click()
    assert (download.value.suggested_filename, download.value.path().read_bytes()) == ("gate.png", photo(320))


def conflicts(browser, office, page):
    for id in "134":
        stored = office.call("GET", f"/documents/orders/{id}")
        for gate in ["north", "south"]:
            office.call("PUT", f"/documents/orders/{id}?based_on={stored['version']}", {**stored["document"], "gate.no": gate})
    link(page, "Conflicts").click()
    sees(page, "Found conflicts in 2 of 4 documents.")
    sees(page, "Lost value, by olga on office")
    browser.check(page, "conflicts")
    for id, choice in [("1", "Keep this"), ("4", "Use this instead")]:
        expected = office.document(f"orders/{id}")
        if choice != "Keep this":
            expected["gate.no"] = office.call("GET", f"/documents/orders/{id}/conflicts")["conflicts"][0]["value"]
        panel = page.locator("section", has_text=f"orders/{id}")
        button(panel, choice).click()
        sees(panel, "Resolved.")
        assert office.document(f"orders/{id}") == expected
    stored = office.call("GET", "/documents/orders/1")
    proofs = [{"$blob": office.call("POST", "/blobs", photo(width))["hash"], "name": f"{width}.png"} for width in (200, 300)]
    for proof in proofs:
        office.call("PUT", f"/documents/orders/1?based_on={stored['version']}", {**stored["document"], "proof": proof})
    proofs.remove(office.document("orders/1")["proof"])
    button(page, "Search again").click()
    for width in (200, 300):
        expect(page.get_by_alt_text(f"Preview of {width}.png")).to_have_js_property("naturalWidth", width)
    button(page, "Use this instead").click()
    sees(page, "Resolved.")
    assert [office.document("orders/1")["proof"]] == proofs


def search_and_map(browser, office, page):
    # The last well is alone in the middle, and has a field that no other one has.
    wells = {f"w{n:04}": {"kind": "deep" if n % 4 else "dry", "at": {"lat": 46 + n % 2 * 8, "lng": 5 + n / 109.9}} for n in range(1100)}
    office.fill("wells", {**wells, "zeta": {"owners": ["O'Brien Müller"], "at": {"lat": 50, "lng": 10}}})
    go(page, "documents/wells")
    sees(page, "You cannot add documents here")
    expect(button(page, "New document").or_(button(page, "Import"))).to_have_count(0)
    sees(page, "1,101 documents in view, 1,000 shown")
    button(page, "Zoom in").click()
    chart, caption = field(page, "Map of the documents"), page.get_by_text("in view")
    expect(chart.get_by_role("link")).to_have_text(["zeta"])
    office.call("PUT", "/documents/wells/zulu", {"at": {"lat": 50.5, "lng": 10}})
    expect(caption).to_have_text("2 documents in view")
    browser.check(page, "in-view")
    box = chart.bounding_box()
    page.mouse.move(box["x"] + 50, box["y"] + 10)
    page.mouse.down()
    page.mouse.move(box["x"] + 50, box["y"] + 250, steps=3)
    page.mouse.up()
    expect(link(chart, "w0551")).to_be_attached()
    expect(link(chart, "zeta")).to_have_count(0)
    for words, result in [("dry", "275 matches"), ('"\\', "0 matches"), ('muller "o\'brien"', "1 match")]:
        fill(page, {"Words or a filter": words})
        button(page, "Search").click()
        expect(page.get_by_role("status")).to_have_text(result)
    link(chart, "zeta").locator("circle").tap()
    expect(page.get_by_role("heading", name="zeta")).to_be_visible()


def odd_values(browser, office, page):
    """Names that mean something in JavaScript, and values that only look like dates, files or positions."""
    odd = {
        "driver": "anna", "__proto__": {"toString": 1}, "constructor": None, MARKUP: "2026-02-31", "list": [1.5, [], {"a": [True]}, "x"],
        "no file": {"$blob": "../login", "name": {"type": "img"}}, "far": {"lat": 91, "lon": 0}, "größe": {"latitude": -33, "longitude": 151},
        "story": {"$text": "a"}, "ancient": "0000-01-01T00:00:00+14:00", "long": "x" * 500, "shift": "2026-03-14T13:30:00",
    }
    office.call("PUT", "/documents/orders/a+b", odd)
    go(page, "documents/orders")
    sees(page, "3 documents in view")
    link(page.get_by_role("table"), "a+b").click()
    expect(field(page, MARKUP)).to_have_value("2026-02-31")
    button(page, "Remove list 1").click()
    button(page, "Add to list").click()
    field(page, "list 4").press_sequentially("2026-01-01 or later")
    fill(page, {"__proto__ toString": "2", "story": "ab", "shift": "2026-03-29T02:30"})
    browser.check(page, "odd-values")
    save(page)
    stored = office.document("orders/a+b")
    edited = {"__proto__": {"toString": 2}, "story": {"$text": "ab"}, "shift": "2026-03-29T02:30:00"}
    assert stored == {**odd, **edited, "list": [*odd["list"][1:], "2026-01-01 or later"]}, stored


def people(browser):
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "index.html").write_text("<!doctype html><link rel=icon href=data:,>The app")
        with node("office", PEAT_HTTP_FILES=folder) as office:
            office.call("PUT", "/rules/orders", RULE)
            office.fill("orders", {"1": ORDER, "2": {**ORDER, "driver": "ben", "note": MARKUP}, "3": {"secret": True}})
            page = login(browser, office)
            for step in (vehicles, rights, values, files, conflicts, search_and_map, odd_values):
                step(browser, office, page)
            office.call("DELETE", "/tokens/anna")
            sees(page, "Your login has ended")
            page.goto(office.url)
            sees(page, "The app")
            browser.close()


def provider(browser):
    """The token of a provider lasts minutes. The console exchanges it, and passes the login on to a phone."""
    def encoded(data):
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    with tempfile.TemporaryDirectory() as folder:
        def openssl(*arguments, text=""):
            return subprocess.run(["openssl", *arguments], cwd=folder, input=text.encode(), capture_output=True, check=True).stdout

        openssl("genrsa", "-out", "key.pem", "2048")
        modulus = bytes.fromhex(openssl("rsa", "-in", "key.pem", "-noout", "-modulus").decode().split("=")[1])
        keys = Path(folder, "keys.json")
        keys.write_text(json.dumps({"keys": [{"kty": "RSA", "kid": "1", "n": encoded(modulus), "e": "AQAB"}]}))
        claims = {"iss": "https://login.invalid", "aud": "peat", "sub": "7", "preferred_username": "ben", "roles": ["crew"], "exp": int(time.time()) + 600}
        signed = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "1"}, claims))
        token = f"{signed}.{encoded(openssl('dgst', '-sha256', '-sign', 'key.pem', text=signed))}"
        with node("office", PEAT_JWT_ISSUERS=f"corp: issuer={claims['iss']} audience=peat keys={keys}", PEAT_ROLES="crew: read=*") as office:
            page = browser.open(f"{office.url}/#token={token}")
            page.get_by_text("Log in your phone, too").click()
            who = office.call("GET", "/login", token=scan(page).split("#token=")[1])
            assert who["name"] == "corp:ben" and who["expires"] > time.time() + 6 * 86400, who
            browser.close()
