"""The links that the binary prints log a browser in."""

from playwright.sync_api import expect
from rig import button, link, node, output, program, sees


def console_command(browser):
    """The login page names the command `console`, whose link logs an admin in."""
    with node("depot") as depot:
        page = browser.open(depot.url, expected=["401"])
        page.get_by_text("there is no admin yet").click()
        sees(page, "Run peat-mesh-node console")
        browser.check(page, "login-hint")
        page.goto(output("console", "--node", depot.url, "--name", "olga", PEAT_FORMATION_SECRET=depot.secret))
        expect(button(page, "Log out olga")).to_be_visible()
        expect(link(page, "Access")).to_be_visible()
        assert "token" not in page.url, page.url
        browser.close()


def demo_links(browser):
    """Each node of the demo has a link that logs in to it."""
    with program(r"  (alpha|bravo|charlie) +(http://\S+)\n", 3, "demo") as links:
        for name, address in links:
            page = browser.open(address)
            expect(button(page, "Log out demo")).to_be_visible()
            expect(link(page, name).first).to_be_visible()
        browser.close()


def fleet_demo_links(browser):
    """The hub's link opens the map. The vehicle has another key for tokens, and its login doesn't end the hub's."""
    with program(r"\n  (http://\S+)\n", 2, "demo", "fleet") as [hub_link, vehicle_link]:
        hub = browser.open(hub_link)
        expect(hub.locator(".land")).to_be_visible()
        assert hub.url.endswith("/#/documents/positions"), hub.url
        # Tabs share their cookies, even if their ports differ.
        vehicle = hub.context.new_page()
        vehicle.goto(vehicle_link)
        expect(button(vehicle, "Log out demo")).to_be_visible()
        hub.reload()
        expect(button(hub, "Log out demo")).to_be_visible()
        expect(hub.locator(".land")).to_be_visible()
        browser.close()
