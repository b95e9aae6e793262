"""The web page as people use it: in a browser, on real clusters."""

import re
import statistics
import time
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from clusters import Cluster
from pages import HOSTILE, address, check_access, press_shortcut
from playwright.sync_api import Browser, BrowserContext, Dialog, Page, expect


def test_link_logs_in_and_hides_its_token(
    local: Cluster, page: Page, context: BrowserContext
) -> None:
    """The session's cookie is out of reach of scripts and of other sites."""
    link = local.link()
    page.goto(link)
    expect(page.get_by_role("heading", name="Jobs")).to_be_visible()
    assert urlsplit(page.url).path == "/ui"
    assert "#" not in page.url
    (cookie,) = context.cookies()
    assert (cookie["httpOnly"], cookie["sameSite"]) == (True, "Strict")
    assert cookie["path"] == "/ui"
    assert page.evaluate("document.cookie") == ""
    page.locator(".top .menu summary").click()
    page.get_by_role("button", name="Log out").click()
    expect(page.get_by_label("Token")).to_be_visible()
    assert context.cookies() == []


def test_login_refuses_wrong_token_and_returns_to_page(
    local: Cluster, page: Page
) -> None:
    """A page without a session leads to the login, and the login back to the page."""
    link = local.link()
    page.goto(link.split("/ui")[0] + "/ui/jobs/j1")
    page.get_by_label("Token").fill("wrong")
    page.get_by_role("button", name="Log in").click()
    expect(page.get_by_role("alert")).to_contain_text("does not know this token")
    check_access(page)
    page.get_by_label("Token").fill(link.split("#")[1])
    page.get_by_label("Token").press("Enter")
    expect(page.get_by_role("heading", name="Output")).to_be_visible()
    assert urlsplit(page.url).path == "/ui/jobs/j1"


def test_jobs_are_found_by_text_state_and_keyboard(
    local: Cluster, page: Page, screenshots: Path
) -> None:
    """The first page has search, filters and shortcuts."""
    page.goto(local.link())
    rows = page.locator("[data-rows] > li")
    expect(page.get_by_role("link", name="thumbnails")).to_be_visible()
    page.screenshot(path=screenshots / "jobs.png")
    check_access(page)
    page.get_by_role("link", name="Failed", exact=True).click()
    expect(rows).to_have_count(1)
    expect(page.locator(".head code")).to_have_text("grey job list --state failed")
    press_shortcut(page, "/")
    page.keyboard.type("TEAM=film")
    page.keyboard.press("Enter")
    expect(page.get_by_text("“TEAM=film”")).to_be_visible()
    expect(rows).to_have_count(1)
    press_shortcut(page, "j")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="thumbnails")).to_be_visible()
    # An id leads to its page.
    press_shortcut(page, "/")
    page.keyboard.type("t1")
    page.keyboard.press("Enter")
    expect(page.locator("#named")).to_contain_text("Task t1")
    press_shortcut(page, "j")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="Attempts")).to_be_visible()


def test_text_of_users_stays_text(local: Cluster, page: Page) -> None:
    """Names, labels, commands, output and file names run nothing."""
    dialogs: list[str] = []

    def dismiss(dialog: Dialog) -> None:
        dialogs.append(dialog.message)
        dialog.dismiss()

    page.on("dialog", dismiss)
    write = 'echo "$1"; echo "$1" >&2; echo "$1" > "$GREY_OUT/<b>x.html"; exit 3'
    task = {
        "name": HOSTILE,
        "command": ["sh", "-c", write, "sh", HOSTILE],
        "outputs": ["*"],
    }
    labels = {"<b>bold": HOSTILE}
    job = local.submit({"name": HOSTILE, "labels": labels, "task": [task]})
    page.goto(local.link(job))
    expect(page.get_by_role("heading", name=HOSTILE)).to_be_visible()
    expect(page.locator("#failures")).to_contain_text("onerror=alert(1)")
    expect(page.locator(".log")).to_contain_text("<script>")
    check_access(page)
    page.locator("#tasks a.name").click()
    expect(page.locator("#command")).to_contain_text("<script>")
    page.goto(address(page, "/ui"))
    expect(page.locator(".job a.name", has_text="<script>")).to_be_visible()
    assert "owned" not in page.title()
    assert dialogs == []


def test_job_shows_graph_causes_and_results(
    local: Cluster, page: Page, screenshots: Path
) -> None:
    """A failed pipeline says why it failed, and runs again by 2 clicks."""
    page.goto(local.link())
    page.get_by_role("link", name="thumbnails").click()
    graph = page.locator(".graph a")
    expect(graph).to_have_count(4)
    expect(graph.first).to_have_attribute("aria-label", re.compile("fetch: completed"))
    # 2 tasks with different file names have the same cause.
    expect(page.locator(".causes > li")).to_have_count(1)
    expect(page.locator(".causes")).to_contain_text("2 tasks")
    expect(page.locator(".excerpt")).to_contain_text("Traceback")
    page.screenshot(path=screenshots / "job.png", full_page=True)
    page.screenshot(
        path=screenshots / "job-top.png",
        full_page=True,
        clip={"x": 0, "y": 0, "width": 1280, "height": 1066},
    )
    check_access(page)
    expect(page.locator("#timeline rect.ok")).to_have_count(11)
    expect(page.locator("#timeline rect.bad")).to_have_count(2)
    with page.expect_download() as download:
        page.locator("#results").get_by_role("link", name="1", exact=True).click()
    assert Path(download.value.path()).read_text() == "photo 1\n"
    before = page.url
    page.locator("summary", has_text="Rerun").click()
    check_access(page)
    page.get_by_role("button", name="3 failed or cancelled").click()
    page.wait_for_url(lambda url: url != before)
    expect(page.locator("#head .state")).to_have_text("Failed")
    expect(page.locator(".legend")).to_contain_text("2 failed")


def test_page_follows_running_job(local: Cluster, page: Page) -> None:
    """Progress and output change without a reload, and a cancel ends the job."""
    gate = local.folder / "gate"
    script = (
        f"echo begun; until [ -e {gate} ]; do sleep 0.1; done; echo went on; sleep 60"
    )
    tasks = [
        {"name": "long", "command": ["sh", "-c", script]},
        {"name": "next", "after": ["long"], "command": ["true"]},
    ]
    job = local.submit({"name": "live", "task": tasks})
    page.goto(local.link(job))
    expect(page.locator(".log")).to_contain_text("begun")
    page.evaluate("window.isSamePage = true")
    page.locator("summary", has_text="Cancel").focus()
    gate.touch()
    expect(page.locator(".log")).to_contain_text("went on")
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Cancel the job").click()
    expect(page.locator("#head .state")).to_have_text("Cancelled")


def test_live_output_keeps_its_end_after_a_burst(local: Cluster, page: Page) -> None:
    """A burst of many lines, and one of a single line, leave the end of the output."""
    for name, burst in (("lines", "seq 400000"), ("line", "seq -s , 400000")):
        gate = local.folder / f"gate-{name}"
        script = (
            f"echo begun; until [ -e {gate} ]; do sleep 0.1; done; {burst}; echo done"
        )
        job = local.submit({"task": [{"command": ["sh", "-c", script]}]})
        page.goto(local.link(job))
        expect(page.locator(".log")).to_contain_text("begun")
        gate.touch()
        page.wait_for_function(
            "() => document.querySelector('.log').textContent.endsWith('400000\\ndone\\n')"
        )
        shown = page.evaluate("document.querySelector('.log').textContent.length")
        assert shown == 1_000_000
        expect(page.locator(".log-state")).to_contain_text("The download has all of it")


def test_list_of_jobs_grows_without_reload(local: Cluster, page: Page) -> None:
    """A new job appears, and the keyboard's focus stays where it is."""
    page.goto(local.link())
    page.get_by_role("link", name="thumbnails").first.focus()
    page.evaluate("window.isSamePage = true")
    local.submit({"name": "newcomer", "task": [{"command": ["true"]}]})
    expect(page.get_by_role("link", name="newcomer")).to_be_visible()
    expect(page.get_by_role("link", name="thumbnails").first).to_be_focused()
    assert page.evaluate("window.isSamePage")


def test_task_shows_attempts_resources_and_proof(
    local: Cluster, page: Page, screenshots: Path
) -> None:
    """A task that succeeded at its second attempt has both, and a proof that holds."""
    command = ["sh", "-c", "echo attempt $GREY_ATTEMPT; [ $GREY_ATTEMPT = 2 ]"]
    task = {"name": "flaky", "command": command, "retries": 2, "memory": "64MiB"}
    job = local.submit({"name": "flaky", "task": [task]})
    page.goto(local.link(job))
    expect(page.locator("#head .state")).to_have_text("Completed")
    page.locator("#tasks a.name").click()
    expect(page.locator(".attempts > li")).to_have_count(2)
    expect(page.locator(".attempts")).to_contain_text("Exit code 1")
    expect(page.locator("#resources")).to_contain_text("64 MiB")
    expect(page.locator("#proof")).to_contain_text("holds")
    expect(page.locator(".log")).to_contain_text("attempt 2")
    page.screenshot(path=screenshots / "task.png", full_page=True)
    check_access(page)
    with page.expect_download() as download:
        page.locator("#proof .save").click()
    proof = Path(download.value.path())
    expect(page.locator("#proof")).to_contain_text(
        "grey verify --root root.json proof.json"
    )
    local.grey("verify", str(proof))


def test_waiting_task_says_why(local: Cluster, page: Page) -> None:
    """A task that no worker suits names the missing property."""
    task = {"command": ["true"], "constraints": {"labels": {"zone": "mars"}}}
    job = local.submit({"name": "nowhere", "task": [task]})
    page.goto(local.link(job))
    expect(page.locator("#progress")).to_contain_text("zone")
    page.locator("#tasks a.name").click()
    expect(page.locator("#waits")).to_contain_text("No worker of the cluster")
    check_access(page)
    local.grey("job", "cancel", job)


def test_operator_sees_cluster_tenants_and_audit(
    founded: Cluster, page: Page, screenshots: Path
) -> None:
    """The cluster's page begins with what needs attention."""
    page.goto(founded.link())
    expect(page.get_by_role("link", name="bio-sweep")).to_be_visible()
    page.get_by_role("link", name="Cluster").click()
    expect(page.locator("#attention")).to_contain_text("may read files of other")
    expect(page.locator("#servers")).to_contain_text("Leads")
    expect(page.locator("#workers")).to_contain_text("w1")
    expect(page.locator("#figures")).to_contain_text("Commit latency")
    page.screenshot(path=screenshots / "cluster.png", full_page=True)
    check_access(page)
    page.get_by_role("link", name="Tenants").click()
    expect(page.locator(".tenants")).to_contain_text("8 GiB")
    page.screenshot(path=screenshots / "tenants.png", full_page=True)
    check_access(page)
    page.get_by_role("link", name="Audit").click()
    expect(page.locator(".rows")).to_contain_text("tenant.create")
    check_access(page)


def test_viewer_sees_only_own_tenant(founded: Cluster, page: Page) -> None:
    """The page offers what the token's role may do, and the API refuses the rest."""
    token = founded.document(
        "token", "create", "ada", "--role", "viewer", "--tenant", "astro"
    )["token"]
    page.goto(founded.link(GREY_TOKEN=token))
    expect(page.get_by_role("link", name="astro-sweep")).to_be_visible()
    expect(page.get_by_role("link", name="bio-sweep")).to_have_count(0)
    expect(page.get_by_role("link", name="Cluster")).to_have_count(0)
    page.get_by_role("link", name="astro-sweep").click()
    expect(page.locator("#tasks")).to_be_visible()
    expect(page.get_by_text("Rerun")).to_have_count(0)
    for path, status in [("/ui/jobs/j2", 404), ("/ui/cluster", 403), ("/ui/x", 404)]:
        response = page.goto(address(page, path))
        assert response is not None
        assert response.status == status, path
        check_access(page)


def test_other_site_cannot_change_anything(
    local: Cluster, context: BrowserContext
) -> None:
    """A form of another origin is refused, even with the session's cookie."""
    page = context.new_page()
    page.goto(local.link())
    (cookie,) = context.cookies()
    here = address(page, "/ui/jobs/j1/rerun")
    sent = {"cookie": f"{cookie['name']}={cookie['value']}"}
    for site in ["cross-site", "same-site", "none"]:
        headers = {**sent, "sec-fetch-site": site}
        answer = context.request.post(here, headers=headers, form={"key": "a"})
        assert answer.status == 403, site
    policy = context.request.get(address(page, "/ui")).headers[
        "content-security-policy"
    ]
    assert "default-src 'none'" in policy
    assert "unsafe" not in policy


@pytest.mark.parametrize("theme", ["light", "dark"])
def test_page_fits_phone_and_both_themes(
    local: Cluster, browser: Browser, theme: str, screenshots: Path
) -> None:
    """On a phone nothing is cut off, and all text is legible in both themes."""
    context = browser.new_context(
        viewport={"width": 390, "height": 844},
        color_scheme="dark" if theme == "dark" else "light",
        reduced_motion="reduce",
    )
    page = context.new_page()
    page.goto(local.link())
    expect(page.get_by_role("heading", name="Jobs")).to_be_visible()
    jobs = page.get_by_role("link", name="thumbnails").last
    links = [page.url, address(page, jobs.get_attribute("href") or "")]
    for link in [*links, address(page, "/ui/tasks/t2"), address(page, "/ui/cluster")]:
        page.goto(link)
        width = page.evaluate("document.documentElement.scrollWidth")
        assert width <= 390, (link, width)
        check_access(page)
    if theme == "dark":
        page.goto(links[1])
        page.screenshot(path=screenshots / "phone.png")
    context.close()


def test_first_page_is_quick_with_100_000_tasks(
    local: Cluster, context: BrowserContext
) -> None:
    """The server renders the first page within 100 ms."""
    nowhere = {"labels": {"zone": "mars"}}
    task = {"count": 100_000, "command": ["true"], "constraints": nowhere}
    job = local.submit({"name": "many", "task": [task]})
    page = context.new_page()
    page.goto(local.link())
    expect(page.get_by_text("0 of 100,000 tasks")).to_be_visible()
    times = []
    for _ in range(20):
        begun = time.perf_counter()
        assert context.request.get(address(page, "/ui")).ok
        times.append((time.perf_counter() - begun) * 1000)
    print(f"\nfirst page: {min(times):.0f} to {statistics.median(times):.0f} ms")
    # Other programs of the machine slow some of the requests down.
    assert min(times) < 100, times
    local.grey("job", "cancel", job)


def test_page_says_that_the_cluster_does_not_answer_and_recovers(
    local: Cluster, page: Page
) -> None:
    """An outdated page must not look current."""
    page.goto(local.link())
    expect(page.get_by_role("heading", name="Jobs")).to_be_visible()
    page.route("**/*", lambda route: route.abort())
    job = local.submit({"name": "unseen", "task": [{"executor": "noop"}]})
    expect(page.get_by_role("alert")).to_contain_text("The cluster does not answer")
    page.unroute("**/*")
    local.submit({"task": [{"executor": "noop"}]})
    expect(page.locator(f"#{job}")).to_be_visible()
    expect(page.get_by_role("alert")).to_be_hidden()


def test_output_follows_a_pipeline_in_4_pages_at_once(
    local: Cluster, page: Page, context: BrowserContext, tmp_path: Path
) -> None:
    """Each page moves on to the running task, and leaves connections for others."""
    gate = tmp_path / "gate"
    wait = f"printf 'in a\\033(B\\033[m!'; until [ -e {gate} ]; do sleep 0.1; done"
    second = ["sh", "-c", "echo in b; sleep 80"]
    tasks = [
        {"name": "a", "command": ["sh", "-c", wait]},
        {"name": "b", "after": ["a"], "command": second},
    ]
    job = local.submit({"task": tasks})
    page.goto(local.link(job))
    expect(page.locator(".log")).to_have_text("in a!")
    others = [context.new_page() for _ in range(3)]
    for other in others:
        other.goto(page.url)
        expect(other.locator(".log")).to_have_text("in a!")
    gate.touch()
    for one in [page, *others]:
        expect(one.locator(".log")).to_have_text("in b")
    local.grey("job", "cancel", job)


def test_results_of_a_large_job_have_its_last_task(local: Cluster, page: Page) -> None:
    """The list of files does not claim to be whole."""
    write = ["sh", "-c", 'date > "$GREY_OUT/report.txt"']
    tasks = [
        {"name": "a", "count": 120, "executor": "noop"},
        {"name": "report", "after": ["a"], "command": write, "outputs": ["*"]},
    ]
    page.goto(local.link(local.submit({"task": tasks})))
    expect(page.locator("#results")).to_contain_text("report.txt")
    expect(page.locator("#results")).to_contain_text("may have more files")


def test_job_mentions_files_of_tasks_that_it_has_not_read(
    local: Cluster, page: Page
) -> None:
    """The only file lies in the middle of the job."""
    write = {"command": ["sh", "-c", 'date > "$GREY_OUT/a"'], "outputs": ["*"]}
    others = {"count": 60, "executor": "noop"}
    page.goto(local.link(local.submit({"task": [others, write, others]})))
    expect(page.locator("#results")).to_contain_text("not on this page may have files")


def test_pipeline_marks_cached_stages_and_begins_with_its_last_result(
    local: Cluster, page: Page
) -> None:
    """The last stage need not be the last in the file, and every file is counted."""
    split = ["sh", "-c", 'cd "$GREY_OUT"; touch $(seq 210)']
    report = ["sh", "-c", 'date > "$GREY_OUT/report.txt"']
    tasks = [
        {"name": "report", "after": ["split"], "command": report, "outputs": ["*"]},
        {"name": "split", "command": split, "outputs": ["*"], "cache": "always"},
    ]
    for _ in range(2):
        job = local.submit({"task": tasks})
        local.grey("job", "wait", job)
    page.goto(local.link(job))
    expect(page.locator(".graph a:has(.cached) .title")).to_have_text("split")
    files = page.locator("#results li:visible")
    expect(files.first).to_contain_text("report.txt")
    page.get_by_text("Show 188 more").click()
    expect(files).to_have_count(200)
    expect(page.locator("#results")).to_contain_text("11 files not listed here")
    page.locator("#timeline rect").click()
    expect(page.get_by_role("heading", name="report", exact=True)).to_be_visible()


def test_back_button_restores_the_tenant_and_audit_fits_a_phone(
    founded: Cluster, page: Page
) -> None:
    """The filter agrees with the list, and digests of tokens wrap."""
    founded.grey("token", "create", "phone", "--role", "auditor")
    page.goto(founded.link())
    page.get_by_label("Tenant", exact=True).select_option("bio")
    page.wait_for_url(re.compile("tenant=bio"))
    page.go_back()
    expect(page.get_by_label("Tenant", exact=True)).to_have_value("")
    page.set_viewport_size({"width": 375, "height": 700})
    page.goto(address(page, "/ui/audit"))
    assert page.evaluate("document.documentElement.scrollWidth") <= 375


def test_output_continues_after_a_proxy_has_cut_and_refused_it(
    local: Cluster, page: Page
) -> None:
    """A stream that ends early looks like a whole one."""
    job = local.submit({"task": [{"command": ["sh", "-c", "echo one two; sleep 80"]}]})
    answers: list[dict[str, Any]] = [
        {"body": "one", "headers": {"grey-attempt": "1"}},
        {"status": 503},
    ]
    page.route(
        re.compile("follow=true"),
        lambda route: route.fulfill(**answers.pop(0)) if answers else route.continue_(),
    )
    page.goto(local.link(job))
    expect(page.locator(".log")).to_have_text("one two")
    local.grey("job", "cancel", job)


def test_running_task_has_its_worker_and_fits_a_phone_and_times_advance(
    local: Cluster, page: Page
) -> None:
    """A long name wraps, and a list without events does not stand still."""
    name = "nightly_regression_suite_" * 4
    job = local.submit({"name": name, "task": [{"command": ["sleep", "60"]}]})
    task = local.document("job", "status", job)["first_task"]
    page.set_viewport_size({"width": 360, "height": 800})
    page.goto(local.link(task))
    expect(page.locator(".facts", has_text="worker")).to_contain_text(
        "started", timeout=30_000
    )
    assert page.evaluate("document.documentElement.scrollWidth") <= 360
    page.goto(address(page, "/ui"))
    row = page.locator("li", has_text=name).first
    expect(row).to_contain_text(re.compile(r"(1\d|2[0-5]) s ago"), timeout=30_000)
    local.grey("job", "cancel", job)


def test_open_cancel_menu_does_not_become_rerun(local: Cluster, page: Page) -> None:
    """A click that was meant for "Cancel" starts no job."""
    gate = local.folder / "gate-menu"
    script = f"printf 'one\\r\\r\\n'; until [ -e {gate} ]; do sleep 0.1; done"
    job = local.submit({"task": [{"command": ["sh", "-c", script]}]})
    task = local.document("job", "status", job)["first_task"]
    page.goto(local.link(task))
    expect(page.locator(".log")).to_contain_text("one")
    page.locator("summary", has_text="Cancel").click()
    gate.touch()
    expect(page.locator("summary", has_text="Rerun")).to_be_visible()
    expect(page.get_by_role("button", name="Run it again")).to_be_hidden()


def test_long_output_of_many_tasks_has_one_cause(local: Cluster, page: Page) -> None:
    """The page reads the end of either stream, and leaves out unread tasks."""
    for stream in ("1", "2"):
        script = f"(seq 3000; echo 'ValueError: bad') >&{stream}; exit 1"
        job = local.submit({"task": [{"command": ["sh", "-c", script], "count": 30}]})
        page.goto(local.link(job))
        expect(page.locator(".legend")).to_contain_text("30 failed")
        expect(page.locator(".causes > li")).to_have_count(1)
        expect(page.locator(".causes")).to_contain_text("ValueError: bad")
        expect(page.get_by_text("of 24 of the 30")).to_be_visible()


def test_short_output_after_many_long_ones_has_its_cause(
    local: Cluster, page: Page
) -> None:
    """The limit of reads leaves out only tasks that need a read."""
    long = {"name": "long", "command": ["sh", "-c", "seq 3000; exit 1"], "count": 25}
    short = {
        "name": "short",
        "command": ["sh", "-c", "echo ImportError >&2; exit 1"],
        "count": 5,
    }
    page.goto(local.link(local.submit({"task": [long, short]})))
    expect(page.locator(".legend")).to_contain_text("30 failed")
    expect(page.locator(".causes")).to_contain_text("ImportError")


def test_task_of_a_running_pipeline_offers_no_rerun(local: Cluster, page: Page) -> None:
    """The API refuses the rerun until the job has ended."""
    first = {"name": "first", "command": ["true"]}
    last = {"after": "first", "command": ["sleep", "600"]}
    job = local.submit({"task": [first, last]})
    task = local.document("job", "status", job)["first_task"]
    local.grey("task", "wait", task)
    page.goto(local.link(task))
    expect(page.locator("#head .state")).to_have_text("Completed")
    expect(page.locator("summary", has_text="Rerun")).to_have_count(0)
    local.grey("job", "cancel", job)
    page.reload()
    expect(page.locator("summary", has_text="Rerun")).to_be_visible()


def test_job_of_short_tasks_is_running(local: Cluster, page: Page) -> None:
    """Short tasks end before their worker reports their start."""
    # With a core each, few tasks run at once, and the browser is not starved.
    job = local.submit({"task": [{"command": ["true"], "count": 100_000, "cpu": 1}]})
    try:
        page.goto(local.link(job))
        expect(page.locator(".legend")).to_contain_text("completed")
        expect(page.locator("#head .state")).to_have_text("Running")
        expect(page.get_by_text("Nothing is running")).to_have_count(0)
    finally:
        local.grey("job", "cancel", job)


def test_job_shows_a_failed_task_and_no_deleted_files(
    local: Cluster, page: Page
) -> None:
    """A link to a deleted file would lead to an error."""
    script = 'echo "task $GREY_INDEX" | tee "$GREY_OUT/kept.txt"; [ $GREY_INDEX = 0 ]'
    task = {"command": ["sh", "-c", script], "each": ["a", "b7"], "outputs": ["*"]}
    job = local.submit({"task": [task]})
    page.goto(local.link(job))
    expect(page.locator("#head .state")).to_have_text("Failed")
    page.reload()
    expect(page.locator(".log")).to_contain_text("task 1")
    expect(page.locator("#results")).to_contain_text("kept.txt")
    expect(page.locator("#tasks")).to_contain_text("· b7")
    local.grey("job", "delete", job)
    page.reload()
    expect(page.get_by_text("inputs of this job are deleted")).to_be_visible()
    expect(page.locator("#results")).to_have_count(0)
