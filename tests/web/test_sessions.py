"""Logins, logouts, and pages that lose their session or their cluster."""

import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import clusters
import pytest
from clusters import Cluster
from pages import check_access, check_fit
from playwright.sync_api import Page, expect


@pytest.fixture(scope="module")
def provider(
    founded: Cluster, issuer: str, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[None]:
    """Run the identity provider that the founded cluster trusts."""
    redirect = founded.variables["GREY_ADDR"] + "/ui/login/oidc/callback"
    database = tmp_path_factory.mktemp("provider") / "database"
    program = Path(__file__).with_name("provider.py")
    process = subprocess.Popen([sys.executable, program, issuer, redirect, database])
    place = urlsplit(issuer)

    def listens() -> bool:
        if process.poll() is not None:
            raise RuntimeError("the provider has exited")
        with socket.socket() as probe:
            return probe.connect_ex((place.hostname, place.port)) == 0

    try:
        clusters.until(listens)
        yield
    finally:
        process.terminate()
        process.wait(30)


def sign_in(page: Page, name: str) -> None:
    """Go from Grey's login page through the provider's."""
    page.get_by_role("link", name="Log in with campus").click()
    expect(page.get_by_role("heading", name="Campus login")).to_be_visible()
    page.get_by_label("Username").fill(name)
    page.get_by_label("Password").fill("secret")
    page.get_by_role("button", name="Sign in").click()


def log_out(page: Page) -> None:
    """Leave through the account's menu."""
    page.locator(".top .menu summary").click()
    page.get_by_role("button", name="Log out").click()
    expect(page.get_by_label("Token")).to_be_visible()


@pytest.mark.usefixtures("provider")
def test_provider_logs_a_phone_in_and_leads_back_to_its_page(
    founded: Cluster, page: Page
) -> None:
    """The session has the role and the tenant of the rule that matches."""
    page.set_viewport_size({"width": 390, "height": 844})
    wanted = founded.variables["GREY_ADDR"] + "/ui?search=sweep&state=completed"
    page.goto(wanted)
    check_fit(page)
    check_access(page)
    sign_in(page, "ada")
    expect(page.get_by_role("link", name="astro-sweep")).to_be_visible()
    assert page.url == wanted
    expect(page.get_by_role("link", name="bio-sweep")).to_have_count(0)
    expect(page.locator(".top .sheet")).to_contain_text("ada@campus.example")
    expect(page.locator(".top .sheet")).to_contain_text("submitter of astro")
    check_fit(page)
    log_out(page)
    # The provider still knows her, so the second login is one click.
    page.get_by_role("link", name="Log in with campus").click()
    expect(page.get_by_role("link", name="astro-sweep")).to_be_visible()


@pytest.mark.usefixtures("provider")
def test_person_without_a_rule_is_told_so_and_gets_no_session(
    founded: Cluster, page: Page
) -> None:
    """The refusal is a page like the others."""
    jobs = founded.variables["GREY_ADDR"] + "/ui"
    page.goto(jobs)
    sign_in(page, "eve")
    expect(page.get_by_role("heading", name="The login failed")).to_be_visible()
    expect(page.get_by_role("alert")).to_contain_text("rule")
    check_fit(page)
    check_access(page)
    page.goto(jobs)
    expect(page.get_by_label("Token")).to_be_visible()


def test_link_logs_in_a_tab_that_has_just_logged_out(lab: Cluster, page: Page) -> None:
    """The link differs from the tab's URL only after the `#`."""
    link = lab.link()
    page.goto(link)
    log_out(page)
    page.goto(link)
    expect(page.get_by_role("heading", name="Jobs", exact=True)).to_be_visible()
    assert "#" not in page.url


def test_output_of_an_ended_session_leads_to_the_login(
    lab: Cluster, page: Page
) -> None:
    """A refusal must not read as an empty output."""
    run = lab.start("--", "echo", "written")
    lab.finish(run["job"])
    page.goto(lab.link(run["task"]))
    expect(page.locator(".log")).to_have_text("written")
    page.context.clear_cookies()
    page.get_by_role("link", name="stdout").click()
    expect(page.get_by_label("Token")).to_be_visible()
    expect(page).to_have_url(re.compile(run["task"]))


def test_warning_stays_in_view_and_tab_recovers_after_a_restart(
    page: Page, tmp_path: Path
) -> None:
    """`grey ui` opens the same port again."""
    with clusters.local(tmp_path) as cluster:
        page.goto(cluster.link())
        expect(page.get_by_role("heading", name="Jobs")).to_be_visible()
        cluster.grey("down")
        warning = page.get_by_role("alert")
        expect(warning).to_contain_text("run “grey ui”")
        on_top = """(warning) => {
          const box = warning.getBoundingClientRect();
          return scrollY > 0 && document.elementFromPoint(box.left + 20, box.top + 5) === warning;
        }"""
        for width in (1280, 390):
            page.set_viewport_size({"width": width, "height": 200})
            page.evaluate("scrollTo(0, document.body.scrollHeight)")
            assert warning.evaluate(on_top), width
        cluster.submit({"name": "after the restart", "task": [{"executor": "noop"}]})
        cluster.link()
        expect(page.get_by_role("link", name="after the restart")).to_be_attached()
        expect(warning).to_be_hidden()
