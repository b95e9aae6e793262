"""The pages say what the command line says, and fit on a phone whatever users write."""

import re
from pathlib import Path
from typing import Any

import clusters
from clusters import Cluster
from pages import address, check_access, check_fit
from playwright.sync_api import Locator, Page, expect


def shell(script: str, **options: Any) -> dict[str, Any]:
    """Return a small task that runs a script."""
    return {"command": ["sh", "-c", script], "cpu": "10m", **options}


def after_gate(gate: Path) -> str:
    """Return the start of a script that waits for a file."""
    return f"until [ -e {gate} ]; do sleep 0.1; done"


def fact(within: Locator, name: str) -> Locator:
    """Return the values of a name in the lists of a card."""
    return within.locator(f"dt:text-is('{name}') + dd")


def test_tenant_has_its_quota_and_shares_as_on_the_command_line(
    lab: Cluster, page: Page
) -> None:
    """The counts follow the tasks, and a tenant's admin sees the same figures."""
    lab.grey("tenant", "create", "vision", "--max-devices", "gpu=2", "--rate", "50")
    create = ["token", "create", "boss", "--role", "tenant-admin", "--tenant", "vision"]
    token = lab.document(*create)["token"]
    page.goto(lab.link().split("/ui")[0] + f"/ui/login?next=/ui/tenants#{token}")
    card = page.locator(".tenants > li")
    expect(fact(card, "Devices")).to_have_text("0 of 2 gpu")
    expect(fact(card, "Tasks a second")).to_have_text("at most 50")
    task = shell("sleep 80", count=3, cpu="500m", memory="32MiB", devices={"gpu": 1})
    job = lab.submit({"tenant": "vision", "task": [task]})
    expect(card).to_contain_text("2 running, 1 waiting")
    expect(fact(card, "Devices")).to_have_text("2 of 2 gpu")
    assert "2 of 2 gpu" in lab.grey("tenant", "show", "vision")
    # No quota limits these.
    expect(fact(card, "CPUs")).to_have_text("1 core")
    expect(fact(card, "Memory").first).to_have_text("64 MiB")
    lab.grey("job", "cancel", job)
    lab.finish(job)
    report = lab.grey("tenant", "fairness").splitlines()
    (row,) = (re.split(r"\s{2,}", line) for line in report if line.startswith("vision"))
    owed, got, percent = row[4:7]
    expect(fact(card, "Owed")).to_have_text(f"{owed} CPU hours")
    expect(fact(card, "Received")).to_have_text(f"{got} CPU hours, {percent}")
    check_fit(page)
    check_access(page)


def test_output_has_both_streams_in_their_order(
    lab: Cluster, page: Page, tmp_path: Path
) -> None:
    """A program that only logs to stderr is not silent, while it runs or afterwards."""
    one, two = tmp_path / "one", tmp_path / "two"
    script = f"echo log >&2; {after_gate(one)}; echo out; {after_gate(two)}; echo boom >&2; exit 2"
    page.goto(lab.link(lab.submit({"task": [shell(script)]})))
    log = page.locator(".log")
    expect(log).to_have_text("log")
    one.touch()
    expect(log).to_have_text("log out")
    two.touch()
    expect(log).to_have_text("log out boom")
    expect(page.locator("#head .state")).to_have_text("Failed")
    page.reload()
    expect(log).to_have_text("log out boom")
    page.get_by_role("link", name="stderr").click()
    expect(log).to_have_text("log boom")


def test_output_of_a_task_without_recorded_order_falls_back_to_one_stream(
    lab: Cluster, page: Page
) -> None:
    """Like the tasks of old releases, a `noop` has no order of its streams."""
    job = lab.submit({"task": [{"executor": "noop"}]})
    lab.finish(job)
    page.goto(lab.link(job))
    expect(page.locator(".log-state")).to_have_text("Nothing was written.")
    expect(page.get_by_role("link", name="both")).to_be_hidden()


def test_output_moves_on_to_a_stage_that_fails_at_once(
    lab: Cluster, page: Page, tmp_path: Path
) -> None:
    """The panel waits while somebody reads it, even beyond the end of the job."""
    gate = tmp_path / "gate"
    first = shell(f"echo first; {after_gate(gate)}", name="first")
    second = shell("echo broken >&2; exit 1", after=["first"])
    page.goto(lab.link(lab.submit({"task": [first, second]})))
    expect(page.locator(".log")).to_have_text("first")
    page.locator(".log").focus()
    gate.touch()
    expect(page.locator("#head .state")).to_have_text("Failed")
    expect(page.locator(".log")).to_have_text("first")
    page.get_by_role("heading", level=1).click()
    expect(page.locator(".log")).to_have_text("broken")


def test_graph_counts_the_tasks_of_each_stage_in_words(
    lab: Cluster, page: Page
) -> None:
    """Failed and cancelled tasks are told apart, while the job runs and afterwards."""
    tasks = [
        shell("[ $GREY_INDEX != 0 ] || sleep 80", name="cut", count=3),
        shell("[ $GREY_INDEX != 7 ]", name="wide", count=20, after=["start"]),
        shell("true", name="start"),
        shell("true", name="last", count=2, after=["wide"]),
    ]
    job = lab.submit({"task": tasks})
    page.goto(lab.link(job))

    def details(stage: str) -> Locator:
        return page.locator(f".graph a:has(.title:text-is('{stage}')) .detail")

    expect(details("wide")).to_have_text(["19 completed", "1 failed"])
    expect(details("cut")).to_have_text(["2 of 3 completed"])
    lab.grey("task", "cancel", lab.document("job", "status", job)["first_task"])
    lab.finish(job)
    page.reload()
    expect(details("cut")).to_have_text(["2 completed", "1 cancelled"])
    expect(details("wide")).to_have_text(["19 completed", "1 failed"])
    expect(details("last")).to_have_text(["2 cancelled"])


def test_cause_of_a_failure_is_that_of_the_command_line(
    lab: Cluster, page: Page
) -> None:
    """Neither a warning of the program nor a note about its files is the cause."""
    missing = lab.start("--out", "model.pkl", "--", "sh", "-c", "echo Warning: old >&2")
    litter = lab.submit({"task": [shell("ln -s /nowhere debug.log; exit 1")]})
    for job in (missing["job"], litter):
        lab.finish(job)
    reason = lab.document("task", "status", missing["task"])["reason"]
    assert "model.pkl" in reason
    page.goto(lab.link(missing["job"]))
    expect(page.locator("summary .cause")).to_have_text(reason)
    expect(page.locator(".excerpt")).to_have_text("Warning: old")
    task = lab.document("job", "status", litter)["first_task"]
    reason = lab.document("task", "status", task)["reason"]
    assert reason.startswith("exit code 1; symlinks to other places stay behind")
    page.goto(lab.link(litter))
    expect(page.locator("summary .cause")).to_have_text("Exit code 1")
    expect(page.locator(".causes")).to_contain_text("debug.log")
    expect(page.locator("#tasks .about")).to_have_text(reason)


def test_attempts_link_to_their_output_and_name_who_cancelled(
    lab: Cluster, page: Page
) -> None:
    """The first attempt fails, and the second one is cancelled while it runs."""
    script = "echo attempt $GREY_ATTEMPT; [ $GREY_ATTEMPT = 2 ] && sleep 80"
    job = lab.submit({"task": [shell(script, retries=1)]})
    task = lab.document("job", "status", job)["first_task"]
    page.goto(lab.link(task))
    expect(page.locator(".log")).to_contain_text("attempt 2")
    lab.grey("task", "cancel", task)
    second = page.locator(".attempts > li").nth(1)
    expect(second).to_contain_text("Cancelled by owner")
    expect(second).to_contain_text("started")
    assert "cancelled by owner" in lab.grey("task", "status", task)
    for attempt in (1, 2):
        page.get_by_role("link", name=f"Output of attempt {attempt}").click()
        expect(page.locator(".log")).to_have_text(f"attempt {attempt}")
        command = page.locator("#output code").inner_text().split()
        assert f"attempt {attempt}" in lab.grey(*command[1:])
    check_access(page)


def test_names_and_labels_lose_their_colour_codes(lab: Cluster, page: Page) -> None:
    """A label still finds its jobs."""
    green = "\x1b[32mPASS\x1b[0m"
    tasks = [shell("true", name="a", each=[green]), shell("true", after=["a"])]
    job = lab.submit({"name": green, "labels": {"status": green}, "task": tasks})
    lab.finish(job)
    page.goto(lab.link(job))
    expect(page.get_by_role("heading", level=1)).to_have_text("PASS")
    expect(page.locator("main")).not_to_contain_text("[32m")
    page.get_by_role("link", name="status=PASS").click()
    expect(page.locator("#jobs a.name")).to_have_text(["PASS"])


def test_search_for_an_id_also_lists_the_names_that_contain_it(
    lab: Cluster, page: Page
) -> None:
    """An id that nothing has is only a text."""
    for name in ("train-t1", "orbit-j2000"):
        lab.submit({"name": name, "task": [{"executor": "noop"}]})
    page.goto(lab.link())
    search = page.get_by_role("searchbox")
    search.fill("t1")
    search.press("Enter")
    expect(page.locator("#named")).to_contain_text("Task t1")
    expect(page.get_by_role("link", name="train-t1")).to_be_visible()
    search.fill("j2000")
    search.press("Enter")
    expect(page.locator("[data-rows] a.name")).to_have_text(["orbit-j2000"])


def test_filters_add_up_and_list_the_jobs_of_their_command(
    lab: Cluster, page: Page
) -> None:
    """A search, a label and the row of a group each keep the other filters."""
    labels = {"group": "g", "a": "1", "b": "2", "y": "3", "z": "4"}
    jobs = [
        lab.submit({"name": name, "labels": labels | more, "task": [shell(script)]})
        for name, more, script in [
            ("fit", {}, "false"),
            ("fit", {}, "false"),
            ("fit", {}, "true"),
            ("fit-more", {}, "false"),
            ("fit-other", {"b": "9"}, "false"),
        ]
    ]
    for job in jobs:
        lab.finish(job)
    page.goto(lab.link())
    page.get_by_role("link", name="Failed", exact=True).click()
    page.get_by_role("searchbox").fill("fit")
    page.get_by_role("searchbox").press("Enter")
    page.get_by_role("link", name="a=1").first.click()
    page.get_by_role("link", name="b=2").first.click()
    command = page.locator(".head code")
    expect(command).to_have_text(
        "grey job list --search fit --state failed --label a=1 --label b=2"
    )
    rows = page.locator("#jobs > li")
    expect(rows.locator("a.name")).to_have_text(["fit-more", "fit"])
    expect(rows.first).to_contain_text("and 1 more label")
    expect(rows.last).to_contain_text("2 jobs")
    rows.last.locator("a.name").click()
    expect(command).to_contain_text("--name fit")
    listed = lab.grey(*command.inner_text().split()[1:], "--output", "name").split()
    assert listed == [jobs[1], jobs[0]]
    assert rows.evaluate_all("rows => rows.map((row) => row.id)") == listed
    check_access(page)


def test_repeated_or_wrong_parameter_gives_a_page(lab: Cluster, page: Page) -> None:
    """The last of 2 values counts."""
    page.goto(lab.link())
    expect(page.get_by_role("heading", name="Jobs", exact=True)).to_be_visible()
    page.goto(address(page, "/ui/jobs/j1?state=failed&state=completed"))
    expect(page.locator("#tasks li")).to_have_count(1)
    page.goto(address(page, "/ui/tasks/t1?attempt=first"))
    expect(page.get_by_role("link", name="Go to the jobs")).to_be_visible()


def test_every_page_wraps_long_words_on_a_phone(lab: Cluster, page: Page) -> None:
    """Each text of a user is one long word."""
    word = "W" * 60
    tenant = "w" * 60
    lab.grey("tenant", "create", tenant, "--max-memory", "8GiB")
    grid = {f"parameter_{number}": [word] for number in range(4)}
    script = f'echo {word}; echo 1 > "$GREY_OUT/{word}"; echo Use {word} >&2; exit 1'
    tasks = [
        shell(script, name=word, each={"grid": grid}, outputs=["*"]),
        shell("true", name="nowhere", constraints={"labels": {"zone": word}}),
        shell("true", after=["nowhere"]),
    ]
    labels = {word.lower(): word}
    job = lab.submit({"name": word, "tenant": tenant, "labels": labels, "task": tasks})
    clusters.until(lambda: lab.document("job", "status", job)["counts"]["failed"])
    first = int(lab.document("job", "status", job)["first_task"][1:])
    page.goto(lab.link(job))
    expect(page.locator("summary .cause")).to_have_text(f"Use {word}")
    expect(page.locator(".log")).to_contain_text(word)
    page.locator("summary", has_text="Rerun").click()
    check_fit(page)
    for path in [
        f"/ui?search={word}&label={word.lower()}={word}&tenant={tenant}",
        f"/ui/tasks/t{first}",
        f"/ui/tasks/t{first + 1}",
        f"/ui/jobs/{word}",
        "/ui/tenants",
        "/ui/cluster",
        "/ui/audit",
    ]:
        page.goto(address(page, path))
        check_fit(page)
    lab.grey("job", "cancel", job)
