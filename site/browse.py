"""Opens every page of the built site in Chromium, searches it, and saves screenshots.

usage: python site/browse.py SITE SCREENSHOTS
"""

import shutil
import sys
from pathlib import Path

from playwright.sync_api import Page, expect, sync_playwright

# Terms that readers know from other databases, each with a page that the search must offer.
SEARCHES = {"mTLS": "security", "rolling update": "kubernetes", "point-in-time recovery": "backups"}


def browse(page: Page, site: Path, screenshots: Path) -> None:
    errors: list[str] = []
    page.on("pageerror", lambda error: errors.append(f"{page.url}: {error}"))
    home = (site / "index.html").as_uri()
    page.goto(home)
    page.screenshot(path=screenshots / "home.png")
    entries = page.locator('.sidebar a[href$=".html"]')
    titles = entries.all_inner_texts()
    assert len(titles) > 10, f"the navigation has only {titles}"
    for number, title in enumerate(titles):
        entries.nth(number).click()
        expect(page.locator("main h1").first).to_have_text(title.strip())
        page.wait_for_load_state()
        errors += page.evaluate("[...document.images].filter(i => !i.naturalWidth).map(i => 'no image ' + i.src)")

    for term, name in SEARCHES.items():
        page.goto(home)
        page.locator("#mdbook-search-toggle").click()
        page.locator("#mdbook-searchbar").press_sequentially(term)
        expect(page.locator("#mdbook-searchresults-header")).to_contain_text(term)
        page.screenshot(path=screenshots / f"search-{name}.png")
        page.locator(f'#mdbook-searchresults a[href*="docs/{name}.html"]').first.click()
        expect(page.locator("main mark").first).to_be_visible()
        page.screenshot(path=screenshots / f"{name}.png")

    page.set_viewport_size({"width": 400, "height": 800})
    page.emulate_media(color_scheme="dark")
    page.goto((site / "docs/install.html").as_uri())
    page.screenshot(path=screenshots / "phone.png")
    assert not errors, errors
    print(f"site: Chromium opened {len(titles)} pages and ran {len(SEARCHES)} searches; screenshots: {screenshots}")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    chromium = shutil.which("chromium") or sys.exit("error: chromium is missing: run 'scripts/setup.sh --for long'")
    expect.set_options(timeout=30_000)  # As long as Playwright waits for a click: the machine may be busy.
    with sync_playwright() as playwright:
        # The site must work offline.
        browser = playwright.chromium.launch(executable_path=chromium, args=["--host-resolver-rules=MAP * ~NOTFOUND"])
        browse(browser.new_page(viewport={"width": 1400, "height": 1000}), Path(sys.argv[1]).resolve(), Path(sys.argv[2]))
