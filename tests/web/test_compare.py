"""The table of runs and its plot, compared with `grey job compare`."""

import csv
import io
import json
import re
import shlex
from pathlib import Path

import pytest
from clusters import Cluster
from pages import HOSTILE, check_access, check_fit
from playwright.sync_api import Page, expect

# The loss is lowest near a rate of 0.003. One run diverges, and one crashes.
TRAIN = """
case "$1 $2 $3" in
  "0.3 sgd 1") echo '{"loss": NaN, "val": {"accuracy": 0.1}}' > metrics.json; exit;;
  "0.3 sgd 2") exit 1;;
esac
awk -v rate="$1" -v optimizer="$2" -v seed="$3" 'BEGIN {
  miss = log(rate / (optimizer == "adam" ? 0.002 : 0.01))
  loss = 0.2 + miss * miss / 40 + seed / 70 + (optimizer == "sgd") / 10
  printf "{\\"loss\\": %.9f, \\"val\\": {\\"accuracy\\": %.4f}}", loss, 1 - loss / 2
}' > metrics.json
"""

# The cells of the page by their columns, with all digits, and the values that all rows share.
READ_TABLE = """() => {
  const texts = (cells) => [...cells].map((cell) => cell.title || cell.textContent.replace(/^–$/, ""));
  const names = texts(document.querySelectorAll(".cells th"));
  const shared = [...document.querySelectorAll(".shared > span")].map((span) => span.textContent.split(" "));
  return [...document.querySelectorAll(".cells tbody tr")].map((row) =>
    Object.fromEntries([...shared, ...texts(row.cells).map((text, place) => [names[place], text])]));
}"""

Row = dict[str, str]


def train(lab: Cluster, rates: list[str], labels: dict[str, str]) -> str:
    """Run a sweep with 8 runs for each rate, and return its job."""
    task = {
        "name": "train",
        "each": {
            "grid": {"lr": rates, "optimizer": ["sgd", "adam"], "seed": [1, 2, 3, 4]}
        },
        "command": ["sh", "train.sh", "{lr}", "{optimizer}", "{seed}"],
        "inputs": ["train.sh"],
        "outputs": ["metrics.json"],
        "cpu": "100m",
    }
    (lab.folder / "train.sh").write_text(TRAIN)
    job = lab.submit({"version": 2, "name": "train", "labels": labels, "task": [task]})
    lab.finish(job)
    return job


@pytest.fixture(scope="module")
def sweeps(lab: Cluster) -> list[str]:
    """Return a coarse sweep of 40 runs, and a finer one of 24."""
    labels = {"study": "rates"}
    coarse = train(lab, ["0.0001", "0.001", "0.01", "0.1", "0.3"], labels)
    return [coarse, train(lab, ["0.0003", "0.003", "0.03"], labels)]


def filled(rows: list[Row]) -> list[Row]:
    """Return rows without their empty cells."""
    return [{name: cell for name, cell in row.items() if cell} for row in rows]


def rows_of_all_pages(page: Page) -> list[Row]:
    """Read the table from this page to the last one."""
    rows: list[Row] = []
    while True:
        page.wait_for_load_state()
        rows += page.evaluate(READ_TABLE)
        following = page.get_by_role("link", name="Next", exact=True)
        if not following.count():
            return filled(rows)
        following.click()
        expect(page.locator(".pager")).to_contain_text(f"{len(rows) + 1} to")


def rows_of_the_command(lab: Cluster, page: Page) -> list[Row]:
    """Run the command that the page offers for its table."""
    command = shlex.split(page.locator("#runs .command code").inner_text())
    printed = lab.grey(*command[1:], "--csv")
    return filled(list(csv.DictReader(io.StringIO(printed))))


def sort_by(page: Page, column: str, order: str) -> None:
    """Click the heading of a column."""
    page.locator(".cells").get_by_role("link", name=column, exact=True).click()
    expect(page.locator(f"th[aria-sort={order}]")).to_have_text(column)


def test_checked_jobs_have_the_table_of_the_command_line_in_each_order(
    lab: Cluster, sweeps: list[str], page: Page
) -> None:
    """The order covers all pages, and NaN and missing values come last."""
    page.goto(lab.link())
    for job in sweeps:
        page.get_by_label(f"Compare {job}", exact=True).check()
    page.get_by_role("button", name="Compare the checked jobs").click()
    expect(page.get_by_role("heading", name="64 runs")).to_be_visible()
    for order in ("ascending", "descending"):
        sort_by(page, "loss", order)
        rows = rows_of_all_pages(page)
        assert rows == rows_of_the_command(lab, page)
        losses = [float(row["loss"]) for row in rows[:62]]
        assert losses == sorted(losses, reverse=order == "descending")
        assert [row.get("loss") for row in rows[62:]] == ["NaN", None]
    page.locator("#chosen").get_by_role("link", name=f"{sweeps[0]} train").click()
    expect(page.get_by_role("heading", name="24 runs")).to_be_visible()
    assert rows_of_all_pages(page) == rows_of_the_command(lab, page)


@pytest.mark.usefixtures("sweeps")
def test_plot_of_filtered_jobs_places_each_run_and_counts_the_others(
    lab: Cluster, page: Page, screenshots: Path
) -> None:
    """The URL keeps the axes, and a point leads to its task."""
    page.goto(lab.link())
    page.get_by_role("link", name="study=rates").first.click()
    page.get_by_role("button", name="Compare all that match").click()
    sort_by(page, "loss", "ascending")
    expect(page.locator("#x-title")).to_have_text("lr (logarithmic)")
    expect(page.locator(".points text")).to_have_text(["1e-4", "0.001", "0.01", "0.1"])
    expect(page.locator("#plot .legend li")).to_have_text(
        ["optimizer = sgd", "optimizer = adam"]
    )
    expect(page.locator("#undrawn")).to_contain_text(
        "1 with loss = NaN, 1 without loss"
    )
    page.evaluate("scrollTo(0, 0)")
    page.screenshot(
        path=screenshots / "compare.png",
        full_page=True,
        clip={"x": 0, "y": 0, "width": 1280, "height": 1000},
    )
    rows = rows_of_the_command(lab, page)
    assert rows_of_all_pages(page) == rows
    points = page.locator(".points a").evaluate_all(
        "links => links.map((link) => [link.textContent, link.getBoundingClientRect().y])"
    )
    merged = [re.search(r"(\d+) more run", label) for label, _ in points]
    assert len(points) + sum(int(found[1]) for found in merged if found) == 62
    loss_of = {row["task"]: float(row["loss"]) for row in rows[:62]}
    from_the_top = sorted(points, key=lambda point: point[1])
    losses = [loss_of[label.split(":")[0]] for label, _ in from_the_top]
    assert losses == pytest.approx(sorted(losses, reverse=True), abs=1e-3)

    page.get_by_label("against").select_option("optimizer")
    expect(page.locator(".points text")).to_have_text(["sgd", "adam"])
    page.get_by_label("Show").select_option("val.accuracy")
    expect(page.locator("#y-title")).to_have_text("val.accuracy")
    sort_by(page, "seed", "ascending")
    expect(page.locator("#x-title")).to_have_text("optimizer")
    expect(page.locator("#y-title")).to_have_text("val.accuracy")
    point = page.locator(".points a").last
    task = (point.text_content() or "").split(":")[0]
    point.click()
    expect(page).to_have_url(re.compile(f"/ui/tasks/{task}$"))


def test_phone_has_the_metric_in_view_from_the_page_of_a_job_on(
    lab: Cluster, sweeps: list[str], page: Page
) -> None:
    """The parameters scroll between the task and the metric."""
    page.set_viewport_size({"width": 320, "height": 700})
    page.goto(lab.link(sweeps[0]))
    expect(page.locator("#runs")).to_contain_text("the first 10 of 40")
    assert filled(page.evaluate(READ_TABLE)) == rows_of_the_command(lab, page)[:10]
    check_fit(page)
    sort_by(page, "val.accuracy", "ascending")
    expect(page.get_by_role("heading", name="40 runs")).to_be_visible()
    check_fit(page)
    row = page.locator(".cells tbody tr").first
    expect(row.locator(".main")).to_have_text("0.1")
    for cell in (row.locator(".first"), row.locator(".main")):
        expect(cell).to_be_in_viewport(ratio=0.99)


def test_table_follows_its_runs_and_keeps_the_text_of_users_as_text(
    lab: Cluster, page: Page, tmp_path: Path
) -> None:
    """It also shows the end of a long output, and a file that it cannot read."""
    gate = tmp_path / "gate"
    metrics = shlex.quote(json.dumps({HOSTILE: 1}))
    script = f"""
    until [ -e {gate} ]; do sleep 0.1; done
    cd "$GREY_OUT"
    case $GREY_INDEX in
      0) echo {metrics} > metrics.json;;
      1) seq 3000; printf '\\033[32mscore 0.93\\033[0m\\n'; touch other;;
      2) echo '{{broken' > metrics.json;;
    esac"""
    items = [HOSTILE, "W" * 500, "plain"]
    task = {
        "command": ["sh", "-c", script],
        "each": items,
        "outputs": ["*"],
        "cpu": "10m",
    }
    page.goto(lab.link(lab.submit({"name": HOSTILE, "task": [task]})))
    page.get_by_role("link", name="Compare", exact=True).click()
    expect(page.locator("#runs")).to_contain_text("None has metrics so far")
    gate.touch()
    expect(page.locator(".cells .state")).to_have_text(["completed"] * 3)
    first, second, third = page.evaluate(READ_TABLE)
    assert (first["item"], first[HOSTILE]) == (HOSTILE, "1")
    assert re.fullmatch("… ?score 0.93", second["output"])
    assert "metrics.json" in third["problem"]
    sort_by(page, HOSTILE, "ascending")
    expect(page.locator("#y-title")).to_contain_text("<script>")
    assert "owned" not in page.title()
    expect(page.locator("main img, main script")).to_have_count(0)
    check_access(page)
    check_fit(page)


def test_table_of_10_000_runs_sorts_all_and_sends_one_page(
    lab: Cluster, page: Page
) -> None:
    """A column that the table lacks is named, and a page beyond the end is the last."""
    task = {"executor": "noop", "each": {"range": "1..10000"}}
    job = lab.submit({"task": [task]})
    lab.finish(job)
    page.goto(lab.link())
    expect(page.get_by_role("heading", name="Jobs", exact=True)).to_be_visible()
    compare = page.url + f"/compare?job={job}"
    response = page.goto(compare + "&sort=item&reverse=true&page=2")
    assert response is not None
    assert len(response.body()) < 200_000
    expect(page.locator(".pager")).to_contain_text("51 to 100 of 10,000")
    assert page.evaluate(READ_TABLE)[0]["item"] == "9950"
    page.goto(compare + "&sort=itme&page=999")
    expect(page.locator("main .note")).to_contain_text("no column `itme`")
    expect(page.locator(".pager")).to_contain_text("9,951 to 10,000")
