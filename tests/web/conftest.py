"""A browser, and clusters with jobs to look at."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import clusters
import pytest
from clusters import Cluster
from playwright.sync_api import (
    Browser,
    BrowserContext,
    Page,
    expect,
    sync_playwright,
)

# A loaded machine needs longer than the default.
expect.set_options(timeout=20_000)

# Fails for 2 of 6 photos.
RESIZE = """
name="photo-$GREY_ITEM.jpg"
echo "resizing $name"
[ $GREY_ITEM -lt 5 ] && exit
echo "Traceback (most recent call last):" >&2
echo "ValueError: cannot identify image file '$name'" >&2
exit 1
"""
PIPELINE = {
    "name": "thumbnails",
    "labels": {"team": "film", "env": "prod"},
    "defaults": {"memory": "32MiB", "cpu": "100m"},
    "task": [
        {
            "name": "fetch",
            "each": {"range": "1..6"},
            "command": ["sh", "-c", 'echo "photo $GREY_ITEM" > "$GREY_OUT/$GREY_ITEM"'],
            "outputs": ["*"],
        },
        {
            "name": "resize",
            "each": {"range": "1..6"},
            "after": ["fetch"],
            "command": ["sh", "-c", RESIZE],
        },
        {
            "name": "describe",
            "after": ["fetch"],
            "command": ["sh", "-c", 'date > "$GREY_OUT/index.txt"'],
            "outputs": ["*.txt"],
        },
        {
            "name": "publish",
            "after": ["resize", "describe"],
            "command": ["echo", "published"],
        },
    ],
}


@pytest.fixture(scope="session")
def local(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a local cluster with some jobs."""
    with clusters.local(tmp_path_factory.mktemp("local")) as cluster:
        hello = {"name": "hello", "command": ["echo", "hello"]}
        cluster.submit({"name": "hello", "task": [hello]})
        pipeline = cluster.submit(PIPELINE)
        clusters.until(lambda: cluster.document("job", "status", pipeline)["ended"])
        yield cluster


@pytest.fixture(scope="session")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Return a local cluster with GPUs, on which tests may leave any jobs."""
    folder = tmp_path_factory.mktemp("lab")
    with clusters.local(folder, GREY_WORKER_DEVICES="gpu=4") as cluster:
        yield cluster


@pytest.fixture(scope="session")
def issuer() -> str:
    """Return the URL for an identity provider. For a browser, its host is another site than 127.0.0.1."""
    return f"http://127.0.0.2:{clusters.reserved_port('127.0.0.2')}"


@pytest.fixture(scope="session")
def founded(tmp_path_factory: pytest.TempPathFactory, issuer: str) -> Iterator[Cluster]:
    """Return a cluster of 2 processes with 2 tenants and a few thousand tasks."""
    with clusters.founded(tmp_path_factory.mktemp("founded"), issuer) as cluster:
        cluster.grey("tenant", "create", "astro", "--weight", "1000")
        cluster.grey("tenant", "create", "bio", "--weight", "2000")
        cluster.grey("tenant", "quota", "bio", "--max-memory", "8GiB")
        for tenant, count in [("astro", 1000), ("bio", 2000)]:
            task = {"name": "sweep", "count": count, "executor": "noop"}
            cluster.submit(
                {"name": f"{tenant}-sweep", "tenant": tenant, "task": [task]}
            )
        yield cluster


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    """Return Chromium."""
    # Chromium does not start as root with its sandbox.
    arguments = ["--no-sandbox"] if os.geteuid() == 0 else []
    with sync_playwright() as playwright:
        program = shutil.which("chromium")
        yield playwright.chromium.launch(executable_path=program, args=arguments)


@pytest.fixture
def context(browser: Browser) -> Iterator[BrowserContext]:
    """Return a fresh session of the browser."""
    # The browser does not know the root certificate of the founded cluster.
    context = browser.new_context(
        viewport={"width": 1280, "height": 860},
        ignore_https_errors=True,
        reduced_motion="reduce",
    )
    context.set_default_timeout(20_000)
    yield context
    context.close()


@pytest.fixture
def page(context: BrowserContext) -> Iterator[Page]:
    """Return a page that must not log errors, such as violations of its policy."""
    page = context.new_page()
    errors: list[str] = []
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on(
        "console",
        lambda said: errors.append(said.text) if said.type == "error" else None,
    )
    yield page
    expected = "Failed to load resource"
    assert [error for error in errors if expected not in error] == []


@pytest.fixture(scope="session")
def screenshots() -> Path:
    """Return the folder for screenshots."""
    folder = Path(os.environ["GREY_SCREENSHOTS"])
    folder.mkdir(parents=True, exist_ok=True)
    return folder
