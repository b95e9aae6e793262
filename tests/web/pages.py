"""Checks and steps that the tests of several pages share."""

from urllib.parse import urlsplit

from axe_playwright_python.sync_playwright import Axe  # type: ignore[import-untyped]
from playwright.sync_api import Page, expect

HOSTILE = "<script>document.title='owned'</script><img src=x onerror=alert(1)>"


def check_access(page: Page) -> None:
    """Fail if people with disabilities meet barriers on the page."""
    violations = Axe().run(page).response["violations"]
    found = [
        (violation["id"], [node["html"][:160] for node in violation["nodes"]][:3])
        for violation in violations
    ]
    assert found == [], (page.url, found)


def address(page: Page, path: str) -> str:
    """Return the address of another page of the same server."""
    here = urlsplit(page.url)
    return f"{here.scheme}://{here.netloc}{path}"


def press_shortcut(page: Page, key: str) -> None:
    """Press a key once the page's script listens, which is after its text appears."""
    expect(page.locator("html.scripted")).to_be_attached()
    page.keyboard.press(key)


# Elements that stick out of the screen, or whose text is cut off. Tables and graphs scroll within their frame.
MISFITS = """() => {
  const width = document.documentElement.clientWidth;
  const misfits = [...document.querySelectorAll("main *")].filter((element) => {
    if (!element.checkVisibility() || element.closest(".scroll *, .unseen, svg *, select *")) return false;
    const box = element.getBoundingClientRect();
    const isCut = element.scrollWidth > element.clientWidth + 1 && element.clientWidth > 0;
    const mayScroll = element.matches(".scroll, select, :has(> .rows)");
    return box.right > width + 1 || box.left < -1 || (isCut && !mayScroll);
  });
  if (document.documentElement.scrollWidth > width) misfits.push(document.body);
  return misfits.slice(-3).map((element) => element.outerHTML.slice(0, 200));
}"""


def check_fit(page: Page) -> None:
    """Fail if a part of the page does not fit on a large or on a small phone."""
    before = page.viewport_size
    assert before is not None
    for width in (390, 320):
        page.set_viewport_size({"width": width, "height": 700})
        assert page.evaluate(MISFITS) == [], (page.url, width)
    page.set_viewport_size(before)
