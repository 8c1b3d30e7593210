"""Anna's link renews while she uses it. When she loses her phone, Olga logs her out everywhere and makes a new link."""

import time

from playwright.sync_api import expect

from rig import PHONE, button, fill, link, node, scan, sees

DAY_SECS = 86400


def lost_phone(browser):
    with node("office") as office:
        admin = browser.open(f"{office.url}/#token={office.admin}")
        link(admin, "Access").click()
        tokens = admin.get_by_role("region", name="Tokens", exact=True)

        def create(values):
            fill(tokens, {"Name": "anna", "Reads": "orders", **values})
            button(admin, "Create token").click()
            scanned = scan(admin)
            button(admin, "Hide").click()
            return scanned, office.call("GET", "/login", token=scanned.split("#token=")[1])

        lost, who = create({"Days": "0.002", "Renews for days": "2"})
        phone = browser.open(lost, expected=["401"], **PHONE)
        sees(phone, "Log out anna")
        expect(admin.get_by_role("row", name="anna")).to_contain_text("renews while it is used")
        # The first check of a page that opens a day later finds the renewal due.
        phone.goto("about:blank")
        phone.clock.set_system_time(time.time() + DAY_SECS)
        with phone.expect_response("**/login/extend") as renewal:
            phone.goto(office.url)
        assert renewal.value.json()["token"] is None and renewal.value.json()["ends"] == who["ends"]
        assert "Max-Age" in renewal.value.header_value("set-cookie")

        button(admin.get_by_role("row", name="anna"), "Log out everywhere").click()
        sees(admin, "The earlier tokens of anna are revoked")
        sees(phone, "Your login has ended")
        browser.check(admin, "logged-out")
        found, who = create({})
        assert who["ends"] - who["expires"] == 335 * DAY_SECS, who
        phone.goto(found)
        sees(phone, "Log out anna")

        tokens.get_by_label("For", exact=True).select_option("program")
        assert create({"Name": "dashboard"})[1]["ends"] is None

        # A new row above a button must not change whom that button revokes.
        revoke = button(tokens.get_by_role("row", name="dashboard"), "Revoke").element_handle()
        create({"Name": "alarms"})
        expect(tokens.get_by_role("row", name="alarms")).to_be_visible()
        assert revoke.evaluate("button => button.closest('tr').cells[0].textContent") == "dashboard"
        browser.close()
