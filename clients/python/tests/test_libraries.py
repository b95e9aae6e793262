"""joblib, scikit-learn and Dask on the tests' own cluster."""

from __future__ import annotations

import os
import subprocess
import sys

import dask
import dask.array
import joblib
import pytest
from helper_module import fail
from sklearn.datasets import load_iris
from sklearn.model_selection import GridSearchCV, cross_val_score
from sklearn.svm import SVC

import grey


def test_grid_search_runs_on_the_cluster_and_finds_what_it_finds_here(client):
    def search(n_jobs):
        return GridSearchCV(SVC(), {"C": [0.01, 1, 100]}, n_jobs=n_jobs).fit(*load_iris(return_X_y=True))

    with grey.Executor(client, name="search") as executor, joblib.parallel_config("grey", executor=executor):
        found = search(-1)
    assert list(found.cv_results_["mean_test_score"]) == list(search(1).cv_results_["mean_test_score"])
    assert 1 <= sum(job["counts"]["completed"] for job in client.jobs(name="search")) <= 2 * os.cpu_count()


def test_backend_has_options_generators_and_errors():
    with joblib.parallel_config("grey", options=grey.Options(env={"COLOUR": "red"})):
        calls = (joblib.delayed(os.getenv)("COLOUR") for _ in range(9))
        assert list(joblib.Parallel(return_as="generator")(calls)) == ["red"] * 9
        with pytest.raises(ValueError, match="no luck"):
            joblib.Parallel(n_jobs=2)(joblib.delayed(fail)("no luck") for _ in range(9))


@pytest.mark.parametrize("imports", ["grey, joblib", "joblib, grey"])
def test_backend_is_there_in_either_order_of_imports(imports):
    subprocess.run([sys.executable, "-c", f"import {imports}; joblib.parallel_config('grey')"], check=True)


@pytest.mark.parametrize("retries", [0, 1])
def test_call_that_leaves_the_processes_of_joblib_succeeds_once(client, retries):
    def score():
        return cross_val_score(SVC(), *load_iris(return_X_y=True), n_jobs=2).mean()

    with grey.Executor(client, options=grey.Options(retries=retries)) as executor:
        call = executor.submit(score)
        assert (call.result(60) > 0.9, call.proof()["result"]["exit_code"]) == (True, 0)
    assert client.task(call.task)["attempt"] == 1


def test_dask_computes_with_the_size_of_the_cluster(client):
    cores = sum(worker["cpu_millicores"] for worker in client.cluster()["workers"])
    assert grey.Executor(client, options=grey.Options(cpu="50m", memory="1MiB"))._max_workers == cores // 50
    table = dask.array.random.default_rng(1).random((800, 800), chunks=400)
    spread = (table - table.mean(0)).std()
    with grey.Executor(client) as executor:
        assert dask.compute(spread, scheduler=executor) == dask.compute(spread, scheduler="sync")
